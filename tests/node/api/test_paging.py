"""Paging and filters of `/models` and `/work`, through the client."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx
import pytest

from ringrift.client import AsyncClient, RefusedError
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.node.api.details import build_detail_routes
from ringrift.node.api.routes import build_app, build_monitoring_routes
from ringrift.node.runtime import json_parts
from ringrift.node.runtime.event_bus import EventBus
from ringrift.wire.views import ModelQuery, ModelsView
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG, Ledger
from tests.support.node.api.views import FakeViewCache, make_observation, make_status

URL = "http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_parts, "ITEMS_PER_PART", 2)


@asynccontextmanager
async def serve(ledger: Ledger, built_ms: int = 10_000) -> AsyncIterator[AsyncClient]:
    views = FakeViewCache()
    views.replica = ledger
    views.models = build_models_view(snapshot_registry(ledger.state, {}), built_ms)
    views.status = make_status(ledger)
    views.observed = make_observation()
    routes = [
        *build_monitoring_routes(views, EventBus(1), None),
        *build_detail_routes(views, None, None),
    ]
    async with AsyncClient(URL) as client:
        client._connection.http._transport = httpx.ASGITransport(build_app(routes, 1_000))
        yield client


def list_generations(view: ModelsView) -> list[int]:
    return [model.generation for model in view.models]


@pytest.fixture
def seven_models() -> Ledger:
    """Return seven models. A panel has promoted the second."""
    cluster = PanelCluster(4)
    cluster.crown()
    cluster.evaluate(cluster.publish(0.8))
    for _ in range(5):
        cluster.publish(0.5)
    return cluster.ledger


async def test_pages_add_up_to_the_unpaged_response(seven_models: Ledger) -> None:
    async with serve(seven_models) as client:
        everything = await client.models()
        assert everything == build_models_view(snapshot_registry(seven_models.state, {}), 10_000)
        pages = [await client.models(ModelQuery(limit=3))]
        while pages[-1].models:
            before = pages[-1].models[0].generation
            pages.append(await client.models(ModelQuery(limit=3, before=before)))
    assert list(map(list_generations, pages)) == [[5, 6, 7], [2, 3, 4], [1], []]
    assert sum((page.models for page in reversed(pages)), ()) == everything.models
    assert all(page.counts == {CONFIG: 7} for page in pages)


async def test_filters_select_models(seven_models: Ledger) -> None:
    async with serve(seven_models) as client:
        current = await client.models(ModelQuery(limit=1, current=True))
        assert [it.generation for it in current.models if it.status != "generator"] == [2, 7]
        third = (await client.models()).models[2]
        assert (await client.models(ModelQuery(model=third.sha256))).models == (third,)
        other = await client.models(ModelQuery(config="square8_2p"))
        assert (other.models, other.baselines, other.counts) == ((), {}, {})


async def test_summary_omits_the_evidence(seven_models: Ledger) -> None:
    async with serve(seven_models) as client:
        full = (await client.models()).models[1]
        summary = (await client.models(ModelQuery(details=False))).models[1]
    assert full.panel and full.certificate and full.verdict.checks
    assert (summary.panel, summary.certificate, summary.verdict.checks) == (None, None, ())
    assert (summary.rating, summary.matches) == (full.rating, full.matches)


async def test_each_query_has_its_own_cached_response(seven_models: Ledger) -> None:
    async with serve(seven_models) as client:
        newest = await client.models(ModelQuery(limit=1))
        assert len((await client.models()).models) == 7
        assert await client.models(ModelQuery(limit=1)) is newest


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (ModelQuery(limit=0), "limit must be from 1"),
        (ModelQuery(before=-1), "before must be a single integer"),
        (ModelQuery(model="xyz"), "Invalid model 'xyz'"),
    ],
)
async def test_invalid_model_query_is_rejected(query: ModelQuery, message: str) -> None:
    async with serve(Ledger.bootstrap()) as client:
        with pytest.raises(RefusedError, match=message) as refused:
            await client.models(query)
    assert refused.value.status == 400


async def test_work_is_paged_per_state() -> None:
    ledger = Ledger.bootstrap()
    items = [ledger.add() for _ in range(8)]
    ledger.claim(3)
    for item in items[6:]:
        ledger.do(c.CancelWork(item=item, by="n"))
    async with serve(ledger) as client:

        async def list_positions(**parameters) -> list[int]:
            return [items.index(view.id) for view in await client.work(**parameters)]

        assert await list_positions() == [0, 1, 2, 3, 4, 5, 7, 6]
        assert await list_positions(limit=2) == [0, 1, 3, 4, 7, 6]
        assert await list_positions(limit=2, offset=2) == [2, 5]
        assert await list_positions(state="pending") == [3, 4, 5]
        assert all((it.waiting is None) != (it.state == "pending") for it in await client.work())
        with pytest.raises(RefusedError, match="Unknown state 'running'"):
            await client.work(state="running")


async def test_ages_are_current_although_the_view_is_cached() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.state.models.rows[ledger.publish(7)]
    async with serve(ledger, built_ms=4_000) as client:
        view = await client.models()
    assert (view.at, view.models[0].age_s) == pytest.approx((10, 10 - model.at_ms / 1000))
