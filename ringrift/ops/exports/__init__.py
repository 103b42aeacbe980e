"""Export a cluster's games and models to files."""
