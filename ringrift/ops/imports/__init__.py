"""Import games and models into a cluster. `run` is the entry point."""
