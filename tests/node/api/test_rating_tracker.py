"""Ratings are fitted only for the leader's controllers and for clients, at a limited rate."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.pipeline.models import ratings
from ringrift.cluster.state import commands as c
from ringrift.node.api import rating_tracker
from ringrift.node.api.rating_tracker import READ_DURATION_S, RatingTracker
from ringrift.node.model_list import load_model_list, save_model_list
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.settings.directory import NodePaths
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire.views import ModelsView
from tests.support.cluster.state.cluster import CONFIG, Ledger
from tests.support.node.virtual_clock import VirtualClock


class Site:
    """A node's rating tracker, and the number of times that the solver ran."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.ledger = Ledger.bootstrap()
        self.leads = False
        self.solved = 0
        self.tracker = RatingTracker(
            self.ledger, dict, VirtualClock(), self._run_slowly, 0.5, lambda: self.leads
        )
        solve = ratings.estimate_jointly

        def count_and_solve(*arguments):
            self.solved += 1
            return solve(*arguments)

        ratings._compute_ratings.cache_clear()
        monkeypatch.setattr(ratings, "estimate_jointly", count_and_solve)

    async def _run_slowly[T](self, function: Callable[[], T]) -> T:
        await trio.sleep(0.1)
        return function()

    def add_rated_model(self) -> str:
        model = self.ledger.publish(100 + len(self.ledger.state.models.rows))
        self.ledger.record(model, HEURISTIC, 4, 6, 10)
        return model

    def list_elos(self) -> list[float | None]:
        return [model.rating.elo for model in self.tracker.models.models]

    def build_expected_view(self, at: float) -> ModelsView:
        registry = ratings.snapshot_registry(self.ledger.state, {})
        return ratings.build_models_view(registry, round(1000 * at))

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            reporter = LoopReporter(LoopRecord(), self.tracker.clock, lambda: None)
            nursery.start_soon(self.tracker.run, reporter)
            yield
            nursery.cancel_scope.cancel()


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(monkeypatch)


async def test_worker_fits_only_while_a_client_reads(autojump_clock: MockClock, site: Site) -> None:
    async with site.running():
        for _ in range(3):
            site.add_rated_model()
            await trio.sleep(100)
        assert site.solved == 0
        await site.tracker.watch()
        assert site.solved == 1
        assert len(site.list_elos()) == 3 and all(site.list_elos())
        await trio.sleep(READ_DURATION_S + 1)
        site.add_rated_model()
        await trio.sleep(100)
        assert site.solved == 1
        await site.tracker.watch()
        assert len(site.list_elos()) == 4 and all(site.list_elos())


async def test_new_leader_gets_ratings_without_a_client(
    autojump_clock: MockClock, site: Site
) -> None:
    site.add_rated_model()
    async with site.running():
        await trio.sleep(100)
        site.leads = True
        await trio.sleep(1)
        assert site.list_elos()[0] > ratings.ANCHOR_ELO


async def test_fits_are_rate_limited_except_for_a_new_champion(
    autojump_clock: MockClock, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rating_tracker, "FIT_INTERVAL_S_PER_MODEL", 10.0)
    site.leads = True
    site.add_rated_model()
    async with site.running():
        await trio.sleep(1)
        second = site.add_rated_model()
        await trio.sleep(2)
        assert (site.solved, site.list_elos()[1]) == (1, None)
        site.ledger.do(c.SetChampion(config=CONFIG, model=second, reason="test", by="n"))
        await trio.sleep(2)
        assert site.solved == 2 and all(site.list_elos())
        site.add_rated_model()
        await trio.sleep(31)
        assert site.solved == 3 and all(site.list_elos())


async def test_reused_descriptions_equal_fresh_ones(autojump_clock: MockClock, site: Site) -> None:
    site.leads = True
    async with site.running():
        for _ in range(3):
            model = site.add_rated_model()
            await trio.sleep(1)
            site.ledger.do(c.SetChampion(config=CONFIG, model=model, reason="test", by="n"))
            await trio.sleep(1)
            assert site.tracker.models == site.build_expected_view(site.tracker.models.at)


async def test_saved_list_is_rated_by_its_reader(
    autojump_clock: MockClock, site: Site, tmp_path: Path
) -> None:
    paths = NodePaths(tmp_path)
    site.tracker.save = partial(save_model_list, paths)
    site.add_rated_model()
    row = site.ledger.state.configs.rows[CONFIG]
    site.ledger.state.configs.rows[CONFIG] = replace(row, teacher=HEURISTIC)
    async with site.running():
        await trio.sleep(1)
    assert site.solved == 0
    loaded = load_model_list(paths, 0)
    assert loaded.models[0].rating.warm_start == HEURISTIC
    assert loaded == site.build_expected_view(loaded.at)


async def test_saves_are_rate_limited_except_for_a_new_champion(autojump_clock, site, monkeypatch):
    monkeypatch.setattr(rating_tracker, "SAVE_INTERVAL_S_PER_MODEL", 10.0)
    saved = []
    site.tracker.save = lambda listed: saved.append(len(listed.models))
    site.add_rated_model()
    async with site.running():
        await trio.sleep(1)
        second = site.add_rated_model()
        await trio.sleep(2)
        assert saved == [1]
        site.ledger.do(c.SetChampion(config=CONFIG, model=second, reason="test", by="n"))
        await trio.sleep(2)
        assert saved == [1, 2]
        site.add_rated_model()
        await trio.sleep(100)
        assert saved == [1, 2, 3]
