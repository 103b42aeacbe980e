"""Train a model on one or several devices."""
