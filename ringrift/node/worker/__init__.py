"""Claim work items, run them in job processes and submit the results.

`admission` decides which kinds of work the node accepts, and `worker` claims them. `attempt` runs
one claimed item with its handler from `kinds`. `process` supervises the job process, and
`workspace` manages its files. `offline` continues self-play while the cluster has no leader.
"""
