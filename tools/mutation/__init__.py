"""Mutation testing for the code that guards data and trust. Run it with `make mutate`.

The operators are mutmut's, except those that change string literals or remove arguments, plus one
that skips an `if` block or a filter. Only function bodies are mutated. Each mutant gets up to 20 s
of the tests that run its statement in the test process. A kill is a test that twice fails or
exceeds its CPU time limit with the mutant, and passes without it. A wall-clock timeout counts as a
survivor.
"""
