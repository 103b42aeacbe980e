"""`GET /logs` finds the right node and follows a work item across its attempts."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
from msgspec.structs import replace

from ringrift.node.api.routes import build_app
from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.node.services.logs import LogService, describe_event
from ringrift.settings.directory import NodePaths
from ringrift.settings.logs.records import encode_record
from ringrift.wire.http.requests import RequestError
from tests.support import dashboard
from tests.support.node.context import fake_context

ITEM = 9


class FakeCluster:
    """Three log services that share one state and query each other directly."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.handlers = directory, {}
        self.item = SimpleNamespace(claim=None, live=True, excluded=())
        nodes = {
            node: SimpleNamespace(id=node, name=node[0], revoked=None, left=None)
            for node in ("a-1", "b-1", "c-1")
        }
        self.state = SimpleNamespace(
            index=100,
            work=SimpleNamespace(rows={ITEM: self.item}),
            members=SimpleNamespace(rows=nodes),
        )
        self.services = {node: self._build_service(node) for node in nodes}

    def _build_service(self, node: str) -> LogService:
        (self.directory / node).mkdir()
        queries = SimpleNamespace(
            register=lambda _topic, handler: self.handlers.update({node: handler}),
            request=self._request,
        )
        context = fake_context(
            me=node,
            paths=NodePaths(self.directory / node),
            state=lambda: self.state,
            queries=queries,
            recorder=SimpleNamespace(last_nodes={}),
        )
        return LogService(context)

    async def _request(self, node: str, _topic: str, body: bytes) -> bytes:
        if node not in self.handlers:
            raise RequestError(502, f"Node {node} is unreachable")
        return await self.handlers[node](body)

    def run_on(self, node: str, text: str) -> None:
        self.item.claim = SimpleNamespace(node=node)
        files = JobLogFiles(NodePaths(self.directory / node).job_logs)
        files.append(ITEM, encode_record(0.0, "info", "job", text))

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[httpx.AsyncClient]:
        transport = httpx.ASGITransport(build_app(self.services["a-1"].routes, 1024))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            yield client


async def test_cursor_follows_attempts_across_nodes(tmp_path: Path) -> None:
    cluster, seen, query = FakeCluster(tmp_path), [], {"job": ITEM}
    async with cluster.connect() as client:

        async def poll() -> bool:
            for _ in range(2):
                page = (await client.get("/logs", params=query)).json()
                seen.extend((page["node"], line["text"]) for line in page["lines"])
                query["after"] = page["cursor"]
            return page["finished"]

        assert not await poll()
        cluster.run_on("b-1", "first")
        assert not await poll()
        cluster.run_on("b-1", "traceback")
        cluster.run_on("c-1", "second")
        assert not await poll()
        del cluster.handlers["c-1"]
        cluster.run_on("b-1", "third")
        cluster.item.live = False
        (stopping := tmp_path / "b-1" / "work" / f"{ITEM}-20").mkdir(parents=True)
        assert not await poll()
        stopping.rmdir()
        assert await poll()
        del cluster.state.work.rows[ITEM]
        cluster.state.index = 0  # The node has restarted and has no state yet.
        assert not await poll()
    assert seen == [("b-1", "first"), ("b-1", "traceback"), ("c-1", "second"), ("b-1", "third")]


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("node=b", 200),
        ("job=0", 200),
        ("node=c", 502),
        ("node=../x", 404),
        ("job=7", 404),
        (f"job={ITEM}", 404),
        ("job=../1", 400),
        ("limit=1001", 400),
        ("level=loud", 400),
        ("after=nonsense", 400),
    ],
)
async def test_request_status(tmp_path: Path, query: str, status: int) -> None:
    cluster = FakeCluster(tmp_path)
    cluster.item.live = False
    del cluster.handlers["c-1"]
    async with cluster.connect() as client:
        assert (await client.get(f"/logs?{query}")).status_code == status


async def test_reply_of_another_node_is_not_trusted(tmp_path: Path) -> None:
    cluster = FakeCluster(tmp_path)
    line = '{"at": 1, "level": "info", "source": "x", "text": "\\u001b[2J token=abc123"}'
    replies = [b"[]", f'{{"lines": [{line}], "end": "0-0-0", "is_complete": false}}'.encode()]

    async def respond(_body: bytes) -> bytes:
        return replies.pop()

    cluster.handlers["b-1"] = respond
    async with cluster.connect() as client:
        page = (await client.get("/logs?node=b")).json()
        assert page["lines"][0]["text"] == r"\x1b[2J token=[REDACTED]"
        assert (await client.get("/logs?node=b")).status_code == 502


def test_replayed_event_is_logged_with_its_age() -> None:
    event = dashboard.EVENTS[0]
    assert describe_event(event, event.at + 1) == event.text
    assert describe_event(event, event.at + 300) == f"5 min ago: {event.text}"
    assert describe_event(replace(event, at=0), event.at) == event.text
