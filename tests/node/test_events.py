"""Every command can be applied, and every event has a source and a summary."""

import random
import typing

import msgspec
import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.evidence_files import encode_evidence_file, hash_evidence_file
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import TransferOutcome, TransferWork
from ringrift.node.data.history import event_name
from ringrift.wire import events as e
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.raft import Entry
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    apply_random_commands,
    join_command,
    make_boot,
    sha,
    shard,
    training,
)

LOCAL_EVENTS = {
    e.LoopFailed, e.EventLoopBlocked, e.LeaderElected, e.ProblemBegan, e.ProblemEnded,
    e.CircuitOpened, e.CircuitClosed, e.TierChanged, e.CircuitTierChanged, e.JobShed,
    e.GossipAncestryInvalid,
}  # fmt: skip
"""Events that a node emits itself, without a Raft command."""


@pytest.mark.extended
def test_every_command_applies_and_every_event_has_a_source() -> None:
    randomized, scripted = Ledger.bootstrap(), Ledger()
    apply_random_commands(randomized, random.Random(1), 4_000)
    scripted.submit(0, 0, c.OpenSession(owner="n", boot=1))
    scripted.submit(0, 0, c.NoOp())
    for node in ("n", "m"):
        scripted.do(
            msgspec.structs.replace(join_command(node), boot_record=make_boot(supports=NEWEST))
        )
    for voters in (("n",), ("n", "m")):
        encoded = c.encode_command(c.ChangeVoters())
        scripted.entries.append(Entry(scripted.state.index + 1, 1, 1_000, 0, 0, encoded, voters))
        scripted.state.apply(scripted.entries[-1])
    scripted.do(c.TransferLeadership(term=1, to="m", by="n"))
    scripted.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    job = training((sha(1),), parent=scripted.publish(5))
    scripted.add(msgspec.structs.replace(job, rollback="3 networks in a row"))
    impossible = msgspec.structs.replace(shard(9), full_rows=2**53)
    scripted.do(c.RegisterShard(item=0, claim=0, shard=impossible))
    scripted.do(c.RaiseFormat(format=NEWEST, by="n"))
    scripted.do(c.RecordAction(text="restarted a host", by="n"))
    scripted.do(c.ForgetShards(shards=(sha(1),)))
    scripted.do(c.ShareSettings(values=(("pipeline.batch_size", "32"),), by="n"))
    scripted.do(c.ImportGames(shard=shard(3), written_ms=1, source="elsewhere", by="n"))
    scripted.register(2)
    scripted.do(c.RetireShards(config=CONFIG, shards=(sha(2),)))
    scripted.do(c.ReportFiles(node="n", has=(sha(5),)))
    scripted.do(c.RetireModels(models=(sha(5),)))
    for model in (sha(5), None):
        scripted.do(c.SetChampion(config=CONFIG, model=model, reason="it is better", by="n"))
    scripted.do(
        c.ImportNetwork(
            config=CONFIG, model=sha(6), bytes=9, parent=None, state=None, source="x", by="n"
        )
    )
    scripted.do(c.SetChampion(config=CONFIG, model=sha(6), reason="it is better", by="n"))
    scripted.do(c.RollBack(config=CONFIG, champion=sha(6), reason="it is worse", by="n"))
    scripted.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    item = scripted.add(TransferWork(sha(5), CONFIG, "n"), priority=1_000, config="hex8_3p")
    transferred = TransferOutcome(sha(7), 9, None)
    scripted.do(c.CompleteWork(item=item, claim=scripted.claim().claim, outcome=transferred))
    for command in (c.DropGames, c.UndropGames):
        scripted.do(command(config=CONFIG, selection="run 3", shards=(sha(3),), by="n"))
    scripted.do(c.ScheduleRetirement(config=CONFIG, through=1))
    ephemeral = msgspec.structs.replace(make_boot(supports=NEWEST), ephemeral=True)
    for by in ("spot", "member-expiry"):
        scripted.do(c.JoinMember(node="spot", name="spot", boot_record=ephemeral))
        scripted.do(c.LeaveCluster(node="spot", boot=1, by=by))

    checked = Ledger.bootstrap(NEWEST)
    small = checked.publish(5)
    checked.do(c.SetChampion(config=CONFIG, model=checked.publish(6), reason="better", by="n"))
    checked.do(c.SetCpuChampion(config=CONFIG, model=small, previous=sha(6), reason="small"))
    checked.do(c.PassCheck(node="n", boot=1))
    checked.register(4)
    checked.do(c.FailCheck(node="n", boot=1, started_at_index=checked.state.index, error="noise"))

    panels = PanelCluster(consensus="required")
    panels.crown()
    panels.liars.add("n3")
    for strength in (0.2, 0.8):
        panels.evaluate(panels.publish(strength))
    panels.do(c.ReleaseNode(node="n3", by="n"))
    panels.publish(0.8)
    model = panels.publish(0.8)
    panels.lead()
    for node in ("n1", "n2"):
        panels.do(panels.build_fork_report(model, node))
    panels.lead()

    certified = panels.state.configs.rows[CONFIG].champion
    endorsement = Endorsement(voter="n", root=sha(1), signed_at=1, signer=b"S", signature=b"s")
    panels.do(c.EndorsePromotion(model=certified, endorsement=endorsement))
    file = hash_evidence_file(encode_evidence_file(panels.state.models, (sha(101),)))
    panels.do(c.RegisterEvidenceFile(file=file, node="n", models=(sha(101),)))
    panels.do(c.CompactModels(file=file))

    churn = PanelCluster(4, panel_size=3)
    model = churn.publish(0.8)
    churn.lead()
    for lost in (("n1",), ("n1", "n2")):
        churn.unreachable.update(lost)
        churn.lead()
    churn.run(model)

    reopened = PanelCluster(3)
    reopened.crown()
    reopened.run(reopened.publish(0.3))
    reopened.do(c.FailCheck(node="n1", boot=1, started_at_index=0, error="noise"))

    emitted, accepted = set[type](), set[type]()
    for ledger in (randomized, scripted, checked, panels.ledger, churn.ledger, reopened.ledger):
        replayed = ClusterState()
        for entry in ledger.entries:
            applied = replayed.apply(entry)
            emitted.update(map(type, applied.events))
            if not isinstance(applied.result, Refused):
                accepted.add(type(c.decode_command(entry.command)))
    assert accepted == set(typing.get_args(c.Command))
    assert emitted | LOCAL_EVENTS == set(typing.get_args(e.AnyEvent))


@pytest.mark.extended
@pytest.mark.parametrize("event", typing.get_args(e.AnyEvent))
def test_event_has_one_line_summary(event: type[e.Event]) -> None:
    # Released clients accept only these field types.
    values = {"str": "x" * 64, "int": 3, "float": 1.5, "Literal": "failed"}
    fields = {f.name: values[f.type.__name__] for f in msgspec.structs.fields(event)}
    instance = event(**fields)
    assert isinstance(instance, e.AnyEvent)
    assert "\n" not in instance.summary()
    assert event_name(instance) == event_name(instance).upper()
