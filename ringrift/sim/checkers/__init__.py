"""Invariant checkers for simulated clusters.

The simulation reports events to an `InvariantMonitor`, and any call may raise `Violation`. Event
order is defined by call order, not by timestamps. Each call is O(1) or O(log n) and takes a few
microseconds.

    monitor  dispatches events to the checkers and counts coverage
    raft     elections, acknowledgements, commits, membership changes and leases
    history  committed entries are immutable, ordered and durable; state digests match
    work     claims, dependencies and exactly-once effects
    clients  sessions, linearizability and liveness

An entry is fully checked when the first node applies it. Other nodes are only compared with that
result. The monitor maintains all coverage counts except `torn_tails` and `full_disk_recoveries`,
which the simulation increments.
"""
