"""`ringrift doctor`: diagnose this machine and its node, and suggest fixes.

A check is a function that returns a `Finding` (see `check`). Checks take their probes as arguments
so that tests can simulate failures. `runner` lists the checks and runs them concurrently.
"""
