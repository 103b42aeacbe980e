"""Freezing the survivors of slow garbage collections."""

import gc
import weakref

from ringrift.cluster.state.formats import NEWEST
from ringrift.node.runtime.garbage_collection import SLOW_COLLECTION_S, SurvivorFreezer
from tests.support.cluster.state.cluster import Ledger


class Process:
    def __init__(self):
        self.now = 0.0
        self.cpu_s = 0.0
        self.frozen_at = []
        self.freezer = SurvivorFreezer(
            lambda: self.now, lambda: self.cpu_s, lambda: self.frozen_at.append(self.now)
        )

    def collect(self, generation, seconds):
        self.freezer("start", {"generation": generation})
        self.cpu_s += seconds
        self.freezer("stop", {"generation": generation})


def test_only_a_slow_full_collection_freezes():
    process = Process()
    process.collect(1, 2 * SLOW_COLLECTION_S)
    process.collect(2, SLOW_COLLECTION_S / 2)
    assert process.frozen_at == []
    process.collect(2, 2 * SLOW_COLLECTION_S)
    assert process.frozen_at == [0.0]


def test_freezes_are_rare_even_if_every_collection_is_slow():
    process = Process()
    for minute in range(0, 365 * 24 * 60, 10):
        process.now = 60.0 * minute
        process.collect(2, 2 * SLOW_COLLECTION_S)
    assert 20 <= len(process.frozen_at) <= 26


def test_replaced_state_is_freed_without_the_collector():
    ledger = Ledger.bootstrap(NEWEST)
    ledger.publish(100)
    ledger.state.available_models(frozenset())
    tables = [weakref.ref(table) for table in ledger.state.tables().values()]
    gc.disable()
    try:
        del ledger
        assert [table().name for table in tables if table() is not None] == []
    finally:
        gc.enable()
