"""What the cluster can run: its devices and tracks, the cost of work, and timeouts."""
