"""The pipeline tier: the replicated state, access rules, controllers and panels on a single log.

simulation  one seed, from bootstrap to the final checks
plan        the topology, settings and faults that a seed selects
log         the log, with sessions and access rules but without Raft
cluster     the nodes, and what gossip would report about them
fleet       admits, replaces, restarts and upgrades nodes, and replicates files
leader      runs the controllers and the voter autopilot
archivist   endorses promotions and writes evidence files
worker      claims and completes work
jobs        job durations and results, from models of known strength
panels      the panel members' agreement and votes
faulty      workers that crash, lie or report limit values
limits      the limit values of a command's fields
operator    operator actions
safety      invariants that hold after every entry
progress    invariants about what must happen in time
inspection  snapshots, views and health
hardware    the same tier on modeled hosts, with all twelve configurations
"""
