"""The mathematics of ratings, promotion tests and feedback, without PyTorch or cluster state."""
