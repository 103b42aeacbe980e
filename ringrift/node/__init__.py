"""A cluster member: it replicates the state, runs work and serves the HTTP API.

`node` wires the components together. A proposal enters the Raft log (`raft`) and changes the
replicated `state`. That wakes the `worker`, the leader's `controllers`, the history (`data`) and
the views (`api`). Local observations, such as job progress and memory use, never enter the log.
All computation happens in job processes, never in the node process.
"""
