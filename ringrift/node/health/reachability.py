"""Distinguish planned restarts from failures, and detect quorum loss quickly.

SWIM slows down when several peers fail together, because the local node could be at fault. That is
right for reassigning work but too slow for reporting quorum loss, so health reports also use the
heartbeats that every node exchanges with the voters. Nothing here affects scheduling or consensus.
"""

import math
from dataclasses import dataclass, replace

from ringrift.base.quorum import count_quorum
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.codes import RESTART_LOOP
from ringrift.node.health.observed import Observation

SILENCE_S = 3.5
"""Time without a heartbeat (sent every second) after which a voter is considered silent."""
STALE_LEADER_S = 20.0
"""Time for Raft to detect quorum loss. A leader that has not stepped down by then has a quorum."""
FIRST_CONTACT_S = 15.0
"""Time for a voter to make contact before it is reported, if gossip has no record of it."""
PAUSE_S = 2.0
"""An update that is this late indicates that the local process was suspended."""
MAX_RESTART_DOWNTIME_S = 45.0
MAX_RESTART_S = 180.0
"""Limit on a whole planned restart, including the time for running jobs to stop."""


@dataclass(slots=True)
class _Restart:
    boot: int
    deadline: float


class Reachability:
    """Add `silent`, `unreachable` and `restarting` to periodic observations."""

    def __init__(self) -> None:
        self._updated_at = self._awake_since = -math.inf
        self._members: dict[str, Member] = {}
        self._timing_changed_ms: int | None = None
        self._restarts: dict[str, _Restart] = {}

    def update(
        self, state: ClusterState, observed: Observation, now: float, interval_s: float
    ) -> Observation:
        """Return `observed` with its reachability fields set.

        `now` is in monotonic seconds. `interval_s` is the planned time since the previous call.
        """
        if now - self._updated_at > interval_s + PAUSE_S:
            self._awake_since = now
        self._updated_at = now
        silence = {
            voter: min(observed.heard_s.get(voter, math.inf), now - self._awake_since)
            for voter in observed.current_voters(state)
            if has_direct_link(state, observed.me, voter)
        }
        silent = {voter: seconds for voter, seconds in silence.items() if seconds >= SILENCE_S}
        observed = replace(
            observed,
            silent=frozenset(silent),
            unreachable=_find_unreachable_voters(state, observed, silent),
        )
        if observed.joined:  # Before joining, the node may be replaying old restart requests.
            self._start_restarts(state, observed, now)
        postponed = {node for node in self._restarts if _is_postponed(observed, node)}
        for node in postponed:
            self._restarts[node].deadline = now + MAX_RESTART_S
        self._finish_restarts(observed, now)
        return replace(observed, restarting=frozenset(self._restarts.keys() - postponed))

    def _start_restarts(self, state: ClusterState, observed: Observation, now: float) -> None:
        # A timing change restarts this node too, so its time comes from the recorded history.
        changed_ms = observed.history.last_at_ms("TIMING_CHANGED")
        age_s = observed.age_s(changed_ms)
        is_new = changed_ms != self._timing_changed_ms and (age_s or 0.0) < MAX_RESTART_S
        self._timing_changed_ms = changed_ms

        previous = self._members
        self._members = {row.id: row for row in state.members.nodes()}
        for node, row in self._members.items():
            before = previous.get(node, row)
            requested = row.boot == before.boot and (
                row.restart_generation > before.restart_generation or row.role != before.role
            )
            retimed = is_new and _awaits_timing(row, changed_ms or 0)
            # A restart request must not hide a node that had already failed.
            if (requested or retimed) and observed.is_alive(node) is not False:
                self._restarts[node] = _Restart(row.boot, now + MAX_RESTART_S)

    def _finish_restarts(self, observed: Observation, now: float) -> None:
        for node, restart in list(self._restarts.items()):
            row = self._members.get(node)
            is_up = observed.is_alive(node) is True and node not in observed.silent
            if not is_up:
                restart.deadline = min(restart.deadline, now + MAX_RESTART_DOWNTIME_S)
            if row is None or now >= restart.deadline or (is_up and row.boot > restart.boot):
                del self._restarts[node]


def _is_postponed(observed: Observation, node: str) -> bool:
    """Return whether a running node reports that a fault prevents its restart."""
    is_up = observed.is_alive(node) is True and node not in observed.silent
    return is_up and RESTART_LOOP in (observed.get_soft_state(node).sick_loops or ())


def _awaits_timing(row: Member, changed_ms: int) -> bool:
    """Return whether a node has yet to restart for the timing change at `changed_ms`."""
    if row.joined_at_ms is None or row.joined_at_ms >= changed_ms:
        return False
    # The first node records the timing that it already uses, immediately after it joins.
    return changed_ms - row.joined_at_ms > 1000 * SILENCE_S


def has_direct_link(state: ClusterState, me: str, peer: str) -> bool:
    """Return whether two nodes should be connected. A node behind NAT connects only to relays."""
    for node, other in ((me, peer), (peer, me)):
        row = state.members.rows.get(node)
        if row is not None and row.boot_record is not None and not row.reach.inbound:
            return other in row.reach.anchors
    return me != peer


def _find_unreachable_voters(
    state: ClusterState, observed: Observation, silent: dict[str, float]
) -> frozenset[str]:
    """Return the silent voters that are reported as down without waiting for gossip."""
    voters = observed.current_voters(state)
    unknown = {
        voter
        for voter, seconds in silent.items()
        if observed.is_alive(voter) is None and seconds >= FIRST_CONTACT_S
    }
    missing = {
        voter
        for voter in silent
        if observed.leader_id is None or observed.heard_s.get(voter, math.inf) < STALE_LEADER_S
    }
    down = unknown | missing | {voter for voter in voters if observed.is_alive(voter) is False}
    has_quorum = len(voters) - len(down) >= count_quorum(len(voters))
    return frozenset(unknown if has_quorum else unknown | missing)
