"""Summaries of the work queue: what is running, and why pending work has not been claimed."""
