"""The replicated cluster state: a deterministic state machine driven by the Raft log.

`ClusterState.apply` decodes one of the `commands`, dispatches it to an `apply_*` module, and
returns a result and events. `tables` groups the tables and checks their invariants. `snapshot`
serializes them as checksummed chunks, and `formats` defines how they may evolve.

Rows are immutable, so a shallow copy of the tables is a consistent snapshot. They cannot form
reference cycles and are not tracked by the garbage collector. Nothing here depends on a clock, the
disk, set ordering or random numbers, and no decision uses floating-point arithmetic.
"""
