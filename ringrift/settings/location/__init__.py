"""The layout of a data directory, and the selection of this machine's node."""
