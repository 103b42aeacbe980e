"""Mutation testing for the code that guards data and trust. Run it with `make mutate`."""
