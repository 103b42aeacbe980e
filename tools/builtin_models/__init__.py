"""Train and evaluate the built-in models. See `python -m tools.builtin_models --help`."""
