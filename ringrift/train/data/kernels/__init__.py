"""Compiled kernels of the sample loader and of exports.

They have their own package because the kernel cache is keyed by the package's source files.
"""
