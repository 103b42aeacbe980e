"""Raft consensus: replicate commands as durable, committed log entries on every node.

    core, leader, ready   the Raft algorithm, without I/O; emits work in `Ready` batches
    voter_core            Raft plus the cluster state, proposals and snapshots, without I/O
    storage, log          a voter's persistent state
    voter                 the trio driver: one task steps the core, another does disk I/O
    observer              a non-voter that builds its state from the log stream
    replica               the interface shared by voters and observers
    proposer              client sessions and retries
    autopilot             voter changes, leadership transfers and state format upgrades

A proposal travels from `Proposer.propose` through the gateway in `node/net` to the leader's
`Voter.commit`, `VoterCore.propose` and `Raft.propose`. See log.md for the storage design.
"""
