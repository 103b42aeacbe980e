"""Messages and views that cross process boundaries, and helpers for encoding and showing them.

`job` defines the protocol between a node and its job processes, `raft` between voters, and `peer`
between all nodes. `views`, `actions` and `events` define the HTTP API, and `join` defines join
tokens. Keeping these msgspec structs in one package makes compatibility changes easy to review.
"""
