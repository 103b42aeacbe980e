"""The rules that decide whether another node counts as down. Performs no I/O.

Gossip reports each peer as alive, suspect, dead or unknown. A dead peer is down, and a suspect peer
is not. A peer is unknown if this node has had no news of it since it started, as after a power cut.
An unknown peer is down after a timeout, which is longer where a wrong guess costs more.
"""

from collections.abc import Mapping

from ringrift.node.membership.swim import MemberStatus

REPLICATION_TIMEOUT_S = 30.0
"""When its files stop counting as replicas. A wrong guess only creates a spare replica."""
HEALTH_TIMEOUT_S = 60.0
"""When health reports show it as down. A wrong guess sends a false alert."""
SCHEDULING_TIMEOUT_S = 600.0
"""When controllers plan without it. A wrong guess can remove a member or replace a champion."""


def is_down(member: MemberStatus, timeout_s: float) -> bool:
    """Return whether a peer is dead, or has been unknown for `timeout_s`."""
    return member.status == "dead" or (member.status == "unknown" and member.since_s >= timeout_s)


def find_down_nodes(members: Mapping[str, MemberStatus], timeout_s: float) -> frozenset[str]:
    """Return the peers that are down according to `is_down`."""
    return frozenset(node for node, member in members.items() if is_down(member, timeout_s))
