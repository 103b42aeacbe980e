"""Decide which release the fleet runs, and which hosts have missed it. Performs no I/O."""

from collections import Counter
from collections.abc import Mapping

from ringrift.base.quorum import count_quorum
from ringrift.deploy.host import HostState, find_cluster_status


def find_fleet_release(states: Mapping[str, HostState]) -> str | None:
    """Return the release of most voters, which are upgraded last, or else that of the leader."""
    view = find_cluster_status(states)
    ordered = sorted(states.values(), key=lambda state: not state.votes)
    candidates = ordered if view is None else [states[view[0]], *ordered]
    fallback = next((it.release for it in candidates if it.release and not it.trial), None)
    return _find_majority_release(states) or fallback


def list_stragglers(states: Mapping[str, HostState]) -> list[str]:
    """Return the deployed hosts that missed the rollout of the fleet's release.

    A host that got its release after the voters got theirs is part of an unfinished rollout, and is
    not listed. Ages are compared, because the hosts' clocks may differ.
    """
    release = _find_majority_release(states)
    voters = (state for state in states.values() if state.votes and state.release == release)
    rollout_age_s = min((state.release_age_s for state in voters), default=0.0)
    return [
        host
        for host, state in states.items()
        if release is not None
        and state.release not in (None, release)
        and state.release_age_s > rollout_age_s
        and state.node_id is not None
        and state.service not in ("missing", "manual")
        and state.trial is None
    ]


def _find_majority_release(states: Mapping[str, HostState]) -> str | None:
    view = find_cluster_status(states)
    if view is None:
        return None
    voters = view[1].voters
    counts = Counter(it.release for it in states.values() if it.node_id in voters and not it.trial)
    return next((name for name in counts if counts[name] >= count_quorum(len(voters))), None)
