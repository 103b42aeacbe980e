"""Compiled kernels of the sample loader.

They have their own package because the kernel cache is keyed by the package's source files.
"""
