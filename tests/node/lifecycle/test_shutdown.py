"""A node finishes its requests and transfers leadership before it exits."""

import pytest
import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import Message
from trio.testing import MockClock

from ringrift.node.lifecycle.shutdown import REQUEST_TIMEOUT_S, RequestTracker, step_down
from tests.support.node.raft.voters import ADD, cluster, open_session
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")


@pytest.mark.parametrize(("duration_s", "messages"), [(2, 2), (3600, 0)])
async def test_drain_waits_a_limited_time_for_responses(
    nursery: trio.Nursery, autojump_clock: MockClock, duration_s: float, messages: int
) -> None:
    sent: list[Message] = []

    async def handle(_request: Request) -> Response:
        await trio.sleep(duration_s)
        return Response()

    async def send(message: Message) -> None:
        await trio.sleep(0.1)
        sent.append(message)

    route, tracker = Route("/actions", handle), RequestTracker()
    tracker.track([route])
    nursery.start_soon(route.handle, {"type": "http", "method": "GET"}, trio.sleep_forever, send)
    await trio.sleep(1)
    with trio.fail_after(REQUEST_TIMEOUT_S + 1):
        await tracker.drain()
    assert len(sent) == messages


async def test_last_follower_has_applied_everything_when_the_leader_exits(
    autojump_clock: MockClock,
) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        stopped, follower = sorted(machines.voters.keys() - {leader.node_id})
        machines.kill(stopped)
        committed = await (await open_session(leader)).propose(ADD)
        await step_down(leader, {follower}, VirtualClock())
        assert machines.voters[follower].leader_id == follower
        assert machines.voters[follower].applied_index >= committed.index
