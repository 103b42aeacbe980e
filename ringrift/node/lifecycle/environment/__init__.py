"""Detect and handle changes to the data directory, code and profile of a running node."""
