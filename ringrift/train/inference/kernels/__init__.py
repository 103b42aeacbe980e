"""Kernels that call those of both `search` and `network`.

They have their own package, because its sources are part of their cache key.
"""
