"""Gossip timeouts in each timing profile."""

from dataclasses import replace

import pytest

from ringrift.node.membership.timing import CONFIRMATIONS, derive_gossip_timing
from ringrift.node.raft.timing import TIMINGS, Profile


@pytest.mark.parametrize("profile", list(TIMINGS))
def test_timeouts_are_derived_from_the_profile(profile: Profile) -> None:
    timing = derive_gossip_timing(TIMINGS[profile])
    assert timing.ping_timeout >= TIMINGS[profile].heartbeat
    timeouts = [
        timing.compute_suspicion_timeout(30, n, CONFIRMATIONS) for n in range(CONFIRMATIONS + 1)
    ]
    assert timeouts == sorted(timeouts, reverse=True)
    assert timeouts[0] == pytest.approx(6 * timeouts[-1])
    assert timing.compute_suspicion_timeout(30, 0, 0) == timeouts[-1], (
        "no confirmations are possible"
    )
    assert timing.compute_suspicion_timeout(50, 3, 3) > timing.compute_suspicion_timeout(30, 3, 3)


def test_inconsistent_timeouts_are_rejected() -> None:
    timing = derive_gossip_timing(TIMINGS["lan"])
    for wrong in (
        {"ping_timeout": 0.6},
        {"gossip_interval": 0.4},
        {"disconnect_timeout": 4.0},
        {"pause_threshold": 0.1},
        {"probe_interval": 0.0},
    ):
        with pytest.raises(AssertionError):
            replace(timing, **wrong)
