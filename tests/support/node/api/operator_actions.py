"""Run operator actions against an in-memory cluster state."""

import trio

from ringrift.base.clock import SystemClock
from ringrift.node.api.actions import ActionHandler
from ringrift.node.raft.replica import CommitResult
from ringrift.settings.schema import Settings
from tests.support.cluster.state.cluster import Ledger, sha

PROFILE = Settings(profile="test")
TOKEN = sha(0xABCD << 240)


def perform(ledger: Ledger, request, *, missing=(), profile=PROFILE):
    """Apply an action on node "n", which has every file except those in `missing`."""

    async def propose(command):
        result = ledger.do(command)
        return CommitResult(ledger.state.index, result)

    async def size_of(sha256):
        return None if sha256 in missing else 5000

    async def run():
        handler = ActionHandler(
            lambda: ledger.state,
            propose,
            lambda: (1, "n"),
            "n",
            lambda: (TOKEN, "rr1.secret"),
            profile,
            SystemClock(),
            size_of,
        )
        return await handler.act(request)

    reply = trio.run(run)
    ledger.state.check()
    return reply
