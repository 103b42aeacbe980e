"""Ratings, promotion tests and training windows. Nothing here imports PyTorch."""
