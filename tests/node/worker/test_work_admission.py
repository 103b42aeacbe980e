"""Slot planning, and the conditions under which a node accepts work."""

import pytest

from ringrift.node.worker.admission import (
    Admission,
    decide_admission,
    find_blocked_kinds,
    plan_slots,
)
from ringrift.wire.work_kinds import WORK_KINDS


@pytest.mark.parametrize(
    ("cores", "requested", "threads", "gigabytes", "slots"),
    [
        (2, 0, 1, 8, (2, 1)),
        (16, 4, 4, 64, (4, 4)),
        (16, 9, 4, 64, (4, 4)),
        (1, 0, 8, 8, (1, 1)),
        (3, 0, 2, 8, (1, 2)),
        (64, 0, 1, 8, (8, 1)),
        (64, 20, 1, 8, (20, 1)),
        (2, 0, 1, 0.5, (1, 1)),
    ],
)
def test_total_threads_never_exceed_cores(
    cores: int, requested: int, threads: int, gigabytes: float, slots: tuple[int, int]
) -> None:
    """Memory limits the slot count unless a count is requested."""
    planned = plan_slots(cores, requested, threads, int(gigabytes * 1e9))
    assert (planned.total, planned.threads) == slots
    assert planned.total * planned.threads <= cores


ALL = WORK_KINDS


@pytest.mark.parametrize(
    ("active", "tier", "free", "kinds", "message"),
    [
        (True, None, None, ALL, ""),
        (True, "CAUTION", 10, ALL, ""),
        (True, "WARNING", 10, tuple(kind for kind in ALL if kind != "selfplay"), "memory: WARNING"),
        (True, "CRITICAL", 10, (), "memory: CRITICAL"),
        (True, "NORMAL", 4, (), "disk: "),
        (False, "NORMAL", 10, (), "draining"),
    ],
)
def test_admission_depends_on_drain_memory_and_disk(
    active: bool, tier: object, free: int | None, kinds: tuple[str, ...], message: str
) -> None:
    admitted = decide_admission(
        ALL,
        active=active,
        stop_jobs=not active,
        tier=tier,
        disk_free_bytes=free,
        disk_floor_bytes=5,
    )
    assert admitted.kinds == kinds
    assert message in admitted.reason
    assert admitted.draining is not active


def test_jobs_continue_until_drain_deadline() -> None:
    for stop_jobs in (False, True):
        draining = decide_admission(
            ALL,
            active=False,
            stop_jobs=stop_jobs,
            tier=None,
            disk_free_bytes=None,
            disk_floor_bytes=5,
        )
        assert (draining.kinds, draining.draining) == ((), stop_jobs)


def test_blocked_kinds_have_reasons() -> None:
    selfplay_only, others = ("selfplay",), set(ALL) - {"selfplay"}
    limited = Admission(selfplay_only, "memory: WARNING")
    assert find_blocked_kinds(ALL, limited) == dict.fromkeys(others, limited.reason)
    disabled = find_blocked_kinds(selfplay_only, Admission(selfplay_only))
    assert disabled == dict.fromkeys(others, "not enabled in worker.kinds")
    assert find_blocked_kinds(selfplay_only, Admission((), "draining"))["selfplay"] == "draining"
