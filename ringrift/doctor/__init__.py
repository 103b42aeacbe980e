"""`ringrift doctor`: diagnose a machine, its node and its cluster, and suggest or apply fixes.

A check is a function that returns a `Finding` (see `check`). Checks share their observations
through a `Context`, and change nothing: a finding may carry a repair, which only `--fix` performs.
`catalog` lists the checks, `runner` runs them concurrently, and `report` formats the results.
"""
