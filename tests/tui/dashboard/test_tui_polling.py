"""Polling, following logs and failing over."""

import asyncio
import threading
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock

import pytest
from msgspec.structs import replace

from ringrift.client import CredentialsError, NotRunningError, RefusedError, Remote, renewal
from ringrift.registry.connection import MAX_CONNECTION_AGE_S, failover
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.changes import describe_changes
from ringrift.tui.dashboard.connection import RETURN_INTERVAL_S, Connection
from ringrift.tui.dashboard.poller import Poller
from tests.support.tui.dashboard import FakeClient
from tests.support.tui.synthetic_cluster import SyntheticCluster

CREDENTIALS = Remote("https://anvil.invalid:8775", Path("operator"))


class Network:
    """Fake clients by host name. Only the hosts in `up` respond."""

    def __init__(self, cluster, *up):
        self.cluster = cluster
        self.up = set(up)
        self.warnings = []

    def read_status(self, address):
        host = address.url.removeprefix("https://").partition(".")[0]
        if host not in self.up:
            raise NotRunningError(f"Cannot connect to {host}")
        return replace(self.cluster.status(), name=host)

    def connect(self, address):
        client = FakeClient(self.cluster, address)
        client.status = AsyncMock(side_effect=partial(self.read_status, address))
        return client

    def connect_blocking(self, address):
        client = MagicMock(address=address, status=partial(self.read_status, address))
        client.__enter__.return_value = client
        return client

    def attach(self, monkeypatch):
        monkeypatch.setattr(failover, "Client", self.connect_blocking)
        find = partial(failover.find_node, [CREDENTIALS], None, warn=self.warnings.append)
        return Connection(CREDENTIALS, find, self.connect)


@pytest.mark.asyncio
async def test_connection_fails_over_to_a_known_node_and_returns(cluster, monkeypatch):
    network = Network(cluster, "anvil")
    connection = network.attach(monkeypatch)
    await connection.fetch_status(0)
    network.up = set()
    with pytest.raises(NotRunningError, match="anvil"):
        await connection.fetch_status(1)
    network.up = {"forge"}
    assert (await connection.fetch_status(2)).name == "forge" and connection.failed_over
    assert len(network.warnings) == 1
    network.up.add("anvil")
    assert (await connection.fetch_status(3)).name == "forge"
    assert (await connection.fetch_status(3 + RETURN_INTERVAL_S)).name == "anvil"
    assert not connection.failed_over


@pytest.mark.asyncio
async def test_open_dashboard_renews_its_certificate_and_loads_the_new_one(cluster, monkeypatch):
    renewed = []
    monkeypatch.setattr(renewal, "renew_if_due", lambda remote, _: renewed.append(remote))
    connection = Network(cluster, "anvil").attach(monkeypatch)
    first = connection.client
    await connection.fetch_status(0)
    await connection.fetch_status(60)
    assert renewed == []
    async with asyncio.timeout(10):
        while connection.client is first:
            await connection.fetch_status(MAX_CONNECTION_AGE_S)
            await asyncio.sleep(0.01)
    assert renewed == [CREDENTIALS] and not connection.failed_over


@pytest.mark.asyncio
async def test_slow_search_does_not_hide_the_error_and_expiry_is_reported(cluster, monkeypatch):
    monkeypatch.setattr("ringrift.tui.dashboard.connection.SEARCH_WAIT_S", 0.01)
    released = threading.Event()

    def find(*_):
        released.wait(10)
        raise CredentialsError("The certificate expired.")

    connection = Connection(CREDENTIALS, find, Network(cluster).connect)
    with pytest.raises(NotRunningError):
        await connection.fetch_status(0)
    released.set()
    monkeypatch.undo()
    with pytest.raises(CredentialsError):
        await connection.fetch_status(1)


@asynccontextmanager
async def run_poller(client, clock):
    connection = Connection("fake", create_client=lambda _: client)
    poller = Poller(connection, lambda: None, readonly=False, clock=lambda: clock[0])
    try:
        yield poller
    finally:
        task = asyncio.create_task(poller.run())
        await asyncio.sleep(0)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def poll(poller):
    await poller.poll()
    for _ in range(5):
        await asyncio.sleep(0)


@pytest.mark.asyncio
async def test_queries_run_only_while_wanted_and_less_often_when_idle(cluster):
    client, clock = FakeClient(cluster), [0.0]
    async with run_poller(client, clock) as poller:

        async def count_requests(seconds, *, active):
            client.calls.clear()
            for _ in range(seconds):
                clock[0] += 1
                if active:
                    poller.note_input()
                await poll(poller)
            return client.calls.count("work")

        poller.want([queries.WORK])
        assert await count_requests(100, active=True) == 100 / queries.WORK.interval_s
        clock[0] += 1000
        assert await count_requests(100, active=False) == 20 / queries.WORK.interval_s
        poller.want([])
        assert await count_requests(100, active=True) == 0
        assert poller.data.get(queries.WORK) is None


@pytest.mark.asyncio
async def test_cancelled_query_restarts_when_it_is_wanted_again(cluster):
    async with run_poller(FakeClient(cluster), [0.0]) as poller:
        await poll(poller)
        for wanted in ([queries.DAY], [], [queries.DAY]):
            poller.want(wanted)
        await poll(poller)
        assert poller.data.get(queries.DAY) is not None


@pytest.mark.asyncio
async def test_job_log_is_not_pinned_to_the_node_of_one_attempt(cluster):
    nodes, page = [], cluster.logs(job=1)
    cluster.logs = lambda node, **_: nodes.append(node) or page
    query, client = queries.query_log(job=1), FakeClient(cluster)
    buffer = await query.fetch(client, await query.fetch(client, None))
    assert nodes == [None, None] and len(buffer.view.lines) == 2 * len(page.lines)


@pytest.mark.asyncio
async def test_notable_event_is_fetched_immediately(cluster):
    client = FakeClient(cluster)
    async with run_poller(client, [0.0]) as poller:
        poller.want([queries.NOTABLE])
        await poll(poller)
        for name, requests in (("WORK_QUEUED", 1), ("PROBLEM_ENDED", 2)):
            client.stream.put_nowait(cluster.recent_events(names=[name])[-1])
            await poll(poller)
            await poll(poller)
            assert client.calls.count("recent_events") == requests


@pytest.mark.asyncio
async def test_failed_query_does_not_disconnect_the_dashboard(cluster):
    def refuse():
        raise RefusedError("GET /games does not exist", 404)

    cluster.games = refuse
    async with run_poller(FakeClient(cluster), [0.0]) as poller:
        poller.want([queries.GAMES])
        await poll(poller)
        assert "does not exist" in poller.data.explain_missing(queries.GAMES)
        assert not poller.data.disconnected and not poller.is_loading


@pytest.mark.asyncio
async def test_followed_log_is_bounded(cluster):
    page, query, buffer = cluster.logs(limit=1000), queries.query_log("anvil"), None
    cluster.logs = lambda *_, **__: page
    for _ in range(5):
        buffer = await query.fetch(FakeClient(cluster), buffer)
    assert len(buffer.view.lines) == queries.MAX_LOG_LINES
    assert buffer.dropped == 5000 - queries.MAX_LOG_LINES


def test_elections_drains_and_restarts_are_announced_briefly():
    before = SyntheticCluster(generations=0).status()
    assert describe_changes(before, before) == []
    elected = replace(before, leader_id=before.voters[1], term=13)
    assert describe_changes(before, elected) == ["bellows is the leader in term 13."]
    nodes = tuple(replace(node, mode="drained", age_s=1.0) for node in before.nodes)
    assert len(describe_changes(before, replace(before, nodes=nodes))) == 3
