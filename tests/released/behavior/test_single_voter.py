"""Proposals in older state formats."""

import pytest
import trio
from msgspec import UNSET
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Queued
from ringrift.node.raft.storage import bootstrap_storage
from tests.node.raft.test_single_voter import (
    ADD,
    CLUSTER_ID,
    CountingDisk,
    open_session,
    open_voter,
)
from tests.support.cluster.state.cluster import SELFPLAY, make_boot
from tests.support.replacing import ConstantPatcher


async def test_command_that_needs_a_newer_state_format_is_rejected(
    autojump_clock: MockClock, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.cluster.state.formats", NEWEST=2)
    bounds("ringrift.cluster.state.formats", SINCE={"SetTiming": 2, "SelfplayWork.weights": 2})
    disk = CountingDisk()
    bootstrap_storage(disk, CLUSTER_ID, "n", ("n",), state_format=1)
    replica = await open_voter(disk)
    unset = replace(ADD, payload=replace(SELFPLAY, weights=UNSET))
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        for newer in (c.SetTiming(timing="lan", by="n"), ADD):
            with pytest.raises(c.CommandError, match="format 2"):
                await session.propose(newer)
        assert isinstance((await session.propose(unset)).result, Queued)
        await session.propose(c.JoinMember(node="n", name="n", boot_record=make_boot(supports=2)))
        await session.propose(c.RaiseFormat(format=2, by="n"))
        assert isinstance((await session.propose(ADD)).result, Queued)
        nursery.cancel_scope.cancel()
