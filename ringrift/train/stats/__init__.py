"""Ratings, promotion tests and the training schedule. Nothing here imports PyTorch."""
