"""Compute Raft majorities. Evaluation panels need a supermajority; see `wire/panels.py`."""


def count_quorum(voters: int) -> int:
    """Return the smallest majority of a number of voters."""
    return voters // 2 + 1
