"""Compile, link and cache kernels. No other package imports Numba."""
