"""The work queue of a large cluster: its limits, and the index that keeps its queries cheap."""

import random
from collections import Counter
from itertools import product

import pytest

from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LARGE_QUEUES
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import MAX_STATE_BYTES, ClusterState
from ringrift.cluster.state.work import MAX_LIVE_ITEMS_V3, WORK_STATES, live_item_limit
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    apply_random_commands,
    make_boot,
)

NODES = 50
SLOTS = 256


def reload(state: ClusterState) -> ClusterState:
    loader = Loader(CLUSTER_ID)
    for chunk in state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    return ClusterState.from_snapshot(loader)


@pytest.mark.extended
def test_fifty_large_nodes_fill_every_slot() -> None:
    ledger = Ledger.bootstrap()
    state = ledger.state
    nodes = [f"worker-{number}" for number in range(NODES)]
    abilities = Abilities(("selfplay",), SLOTS, SLOTS, 1 << 38)
    for node in nodes:
        boot = make_boot(abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    settings = PipelineSettings()
    shares = ShareAllocator().compute(state, settings, None, 0)
    populator = SelfplayScheduler()
    for node in nodes:
        free = SLOTS
        while free:
            for command in populator.decide(
                state, settings, state.members.count_active_slots(()), shares
            ):
                ledger.do(command)
            claimed = ledger.claim(free, node).items
            assert claimed, f"the queue is exhausted at {state.work.live_count} items"
            free -= len(claimed)
    assert state.work.selfplay_claims == {(node, CONFIG): SLOTS for node in nodes}
    assert state.size_bytes < MAX_STATE_BYTES / 8
    assert reload(state).work.count("claimed") == NODES * SLOTS


def test_earlier_formats_keep_their_limit() -> None:
    assert live_item_limit(LARGE_QUEUES - 1) == MAX_LIVE_ITEMS_V3


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_indexed_queries_match_the_rows(seed: int) -> None:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(seed), 1_500)
    for work in (ledger.state.work, reload(ledger.state).work):
        rows = sorted(work.rows.values(), key=lambda item: item.id)
        for state, kind in product(WORK_STATES, (None, *WORK_KINDS)):
            expected = [it for it in rows if it.state == state and kind in (None, it.kind)]
            assert list(work.select(state, kind)) == expected
            assert work.count(state, kind) == len(expected)
        finished = sorted((it for it in rows if not it.live), key=lambda it: it.ended_at_ms)
        assert finished
        assert list(work.finished(newest_first=False)) == finished
        assert list(work.finished()) == finished[::-1]
        assert work.finished_bytes == sum(work.rows.row_size(item.id) for item in finished)
        playing = work.select("claimed", "selfplay")
        assert work.selfplay_claims == Counter((it.claim.node, it.config) for it in playing)
