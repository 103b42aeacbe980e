"""Every command can be decided, and every event comes of one or of the node, in one sentence."""

import random
import typing

import msgspec
import pytest
from cluster_support import (
    CONFIG,
    Ledger,
    apply_random_commands,
    join_command,
    make_boot,
    sha,
    shard,
    training,
)

from ringrift.node.data.history import event_name
from ringrift.node.state import commands as c
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.results import Refused
from ringrift.node.state.state import ClusterState
from ringrift.wire import events as e
from ringrift.wire.raft import Entry

OF_A_NODE = {
    e.LoopFailed, e.EventLoopBlocked, e.LeaderElected, e.ProblemBegan, e.ProblemEnded,
    e.CircuitOpened, e.CircuitClosed, e.TierChanged,
}  # fmt: skip
"""What a node tells of itself, and no command brings about."""


def test_every_command_can_be_decided_and_what_comes_of_it_is_told() -> None:
    busy, rare = Ledger.bootstrap(), Ledger()
    apply_random_commands(busy, random.Random(1), 4_000)
    rare.submit(0, 0, c.OpenSession(owner="n", boot=1))
    rare.submit(0, 0, c.NoOp())
    for node in ("n", "m"):
        rare.do(msgspec.structs.replace(join_command(node), life=make_boot(supports=NEWEST)))
    for voters in (("n",), ("n", "m")):
        named = c.encode_command(c.ChangeVoters())
        rare.entries.append(Entry(rare.state.index + 1, 1, 1_000, 0, 0, named, voters))
        rare.state.apply(rare.entries[-1])
    rare.do(c.TransferLeadership(term=1, to="m", by="n"))
    rare.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    fit = training((sha(1),), parent=rare.publish(5))
    rare.add(msgspec.structs.replace(fit, rollback="3 networks in a row"))
    rare.do(c.RaiseFormat(format=NEWEST, by="n"))
    rare.do(c.ForgetShards(shards=(sha(1),)))
    rare.do(c.ShareSettings(values=(("pipeline.batch_size", "32"),), by="n"))
    rare.do(c.ImportGames(shard=shard(3), written_ms=1, source="elsewhere", by="n"))
    rare.register(2)
    rare.do(c.RetireShards(config=CONFIG, shards=(sha(2),)))
    rare.do(c.ReportFiles(node="n", has=(sha(5),)))
    rare.do(c.RetireModels(models=(sha(5),)))
    for model in (sha(5), None):
        rare.do(c.SetChampion(config=CONFIG, model=model, reason="it is better", by="n"))
    rare.do(
        c.ImportNetwork(
            config=CONFIG, model=sha(6), bytes=9, parent=None, state=None, source="x", by="n"
        )
    )
    rare.do(c.SetChampion(config=CONFIG, model=sha(6), reason="it is better", by="n"))
    rare.do(c.RollBack(config=CONFIG, champion=sha(6), reason="it is worse", by="n"))
    for command in (c.DropGames, c.UndropGames):
        rare.do(command(config=CONFIG, selection="run 3", shards=(sha(3),), by="n"))
    rare.do(c.ScheduleRetirement(config=CONFIG, through=1))
    ephemeral = msgspec.structs.replace(make_boot(supports=NEWEST), ephemeral=True)
    for by in ("spot", "member-expiry"):
        rare.do(c.JoinMember(node="spot", name="spot", life=ephemeral))
        rare.do(c.LeaveCluster(node="spot", boot=1, by=by))

    told, decided = set[type](), set[type]()
    for ledger in (busy, rare):
        again = ClusterState()
        for entry in ledger.entries:
            applied = again.apply(entry)
            told.update(map(type, applied.events))
            if not isinstance(applied.result, Refused):
                decided.add(type(c.decode_command(entry.command)))
    assert decided == set(typing.get_args(c.Command))
    assert told | OF_A_NODE == set(typing.get_args(e.AnyEvent))


@pytest.mark.parametrize("event", typing.get_args(e.AnyEvent))
def test_every_event_tells_itself_in_one_sentence(event: type[e.Event]) -> None:
    # Released clients accept only these field types.
    values = {"str": "x" * 64, "int": 3, "float": 1.5}
    fields = {f.name: values[f.type.__name__] for f in msgspec.structs.fields(event)}
    made = event(**fields)
    assert isinstance(made, e.AnyEvent)
    assert "\n" not in made.summary()
    assert event_name(made) == event_name(made).upper()
