"""Conversion of operator actions to commands, and of results to replies."""

from typing import get_args

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.pipeline.cluster.devices import LARGE_MODEL_BYTES
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.formats import MIN_WORKING_FORMAT
from ringrift.cluster.state.models import Imported
from ringrift.cluster.state.work import EvaluationWork, SelfplayWork, TrainingWork
from ringrift.node.api.actions import COMMAND_TYPES, ActionHandler, build_command
from ringrift.node.raft.replica import CommitResult, NotLeaderError
from ringrift.settings.schema import Settings
from ringrift.wire.actions import (
    ActionRequest,
    AddEvaluation,
    AddSelfplay,
    AddTraining,
    ApproveJoin,
    CancelWork,
    ChangeRole,
    CreateToken,
    DenyJoin,
    DropGames,
    ImportGames,
    ImportNetwork,
    RestartNode,
    RetryWork,
    RevokeMember,
    RevokeToken,
    SetChampion,
    SetConfigMode,
    SetNodeMode,
    SetTiming,
    Shard,
    ShareSettings,
    TransferLeadership,
    TransferModel,
)
from ringrift.wire.decoding import convert
from ringrift.wire.http.requests import RequestError
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import (
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_abilities,
    make_boot,
    sha,
    shard,
)
from tests.support.node.virtual_clock import VirtualClock

SETTINGS = Settings(profile="test")


def new_token() -> tuple[str, str]:
    return "ab" * 32, "rr1.word"


async def fetch_size(sha256: str) -> int | None:
    """Simulate a blob store that contains files 7 to 9."""
    return 5000 if sha256 in (sha(7), sha(8), sha(9)) else None


def make_handler(ledger: Ledger) -> ActionHandler:
    async def propose(command: Command) -> CommitResult:
        result = ledger.do(command)
        return CommitResult(ledger.state.index, result)

    return ActionHandler(
        lambda: ledger.state,
        propose,
        lambda: (1, "n"),
        "n",
        new_token,
        SETTINGS,
        VirtualClock(),
        fetch_size,
    )


def no_leader() -> tuple[int, None]:
    return 1, None


def make_ledger() -> Ledger:
    ledger = Ledger.bootstrap()
    for node in ("x-1", "x-2"):
        ledger.do(join_command(node, 1, name="x"))
    return ledger


@pytest.mark.parametrize(
    ("request_", "command"),
    [
        (
            SetNodeMode(node="x-2", mode="draining"),
            c.SetNodeMode(node="x-2", mode="draining", by="n"),
        ),
        (RestartNode(node="n"), c.RestartNode(node="n", by="n")),
        (
            SetConfigMode(config="hex8_2p", mode="paused"),
            c.SetConfigMode(config="hex8_2p", mode="paused", by="n"),
        ),
        (
            SetNodeMode(node="n", mode="draining", deadline_s=60),
            c.SetNodeMode(node="n", mode="draining", deadline_s=60, by="n"),
        ),
        (
            ChangeRole(member="x-1", role="voter"),
            c.ChangeRole(member="x-1", role="voter", by="n"),
        ),
        (RevokeMember(member="x-1"), c.RevokeMember(member="x-1", by="n")),
        (SetTiming(timing="wan"), c.SetTiming(timing="wan", by="n")),
        (TransferLeadership(), c.TransferLeadership(term=1, by="n")),
        (TransferLeadership(to="x-2"), c.TransferLeadership(term=1, to="x-2", by="n")),
    ],
)
def test_action_maps_to_command(request_: ActionRequest, command: Command) -> None:
    assert build_command(request_, make_ledger().state, "n") == command


def test_every_action_is_mapped_or_has_a_custom_handler() -> None:
    custom = {
        ApproveJoin,
        DenyJoin,
        AddSelfplay,
        AddTraining,
        AddEvaluation,
        DropGames,
        RevokeToken,
        SetChampion,
        ShareSettings,
        TransferModel,
    }
    assert set(get_args(ActionRequest)) - custom == set(COMMAND_TYPES)
    for action, command in COMMAND_TYPES.items():
        assert set(action.__struct_fields__) < set(command.__struct_fields__)


@pytest.mark.parametrize(
    ("request_", "fragment"),
    [
        (SetNodeMode(node="y", mode="active"), "n, x-1, x-2"),
        (RestartNode(node="x"), "x-1, x-2"),
        (SetConfigMode(config="square8_2p", mode="paused"), "hex8_2p"),
        (CancelWork(item=99), "item 99 does not exist"),
        (RetryWork(item=99), "item 99 does not exist"),
    ],
)
def test_unknown_reference_responds_with_404(request_: ActionRequest, fragment: str) -> None:
    with pytest.raises(RequestError) as caught:
        build_command(request_, make_ledger().state, "n")
    assert caught.value.status == 404
    assert fragment in str(caught.value)


async def test_reply_has_log_index_and_refusal_responds_with_409() -> None:
    ledger = make_ledger()
    item = ledger.add()
    handler = make_handler(ledger)
    reply = await handler.act(CancelWork(item=item))
    assert reply.index == ledger.state.index
    assert str(item) in reply.text
    retried = await handler.act(RetryWork(item=item))
    assert f"#{retried.index}" in retried.text
    await handler.act(CancelWork(item=retried.index))
    item = ledger.add()
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=SELFPLAY_DONE))
    with pytest.raises(RequestError) as caught:
        await handler.act(CancelWork(item=item))
    assert caught.value.status == 409
    assert ledger.state.work.rows[item].state == "completed"


async def test_first_setting_change_can_be_undone() -> None:
    ledger = Ledger.bootstrap()
    await make_handler(ledger).act(ShareSettings(values=(("pipeline.batch_size", "32"),)))
    row = ledger.state.settings.rows["pipeline.batch_size"]
    assert (row.value, row.by) == ("32", "n")
    assert row.before == "null"
    assert list(ledger.state.settings.rows) == ["pipeline.batch_size"]


async def test_action_without_leader_responds_with_503() -> None:
    async def propose(command: Command) -> CommitResult:
        raise NotLeaderError(None)

    with pytest.raises(RequestError) as caught:
        leaderless = ActionHandler(
            lambda: make_ledger().state,
            propose,
            no_leader,
            "n",
            None,
            SETTINGS,
            VirtualClock(),
            fetch_size,
        )
        await leaderless.act(RestartNode(node="n"))
    assert caught.value.status == 503


async def test_only_token_hash_is_stored() -> None:
    ledger = make_ledger()
    reply = await make_handler(ledger).act(CreateToken(role="voter", lifetime_s=60))
    assert reply.token == "rr1.word"
    (token,) = ledger.state.tokens.rows.values()
    assert (token.role, token.lifetime_s) == ("voter", 60)
    assert list(ledger.state.tokens.rows) == ["ab" * 32]


async def test_standalone_node_rejects_token_creation() -> None:
    async def propose(command: Command) -> CommitResult:
        raise AssertionError("unexpected proposal")

    with pytest.raises(RequestError, match="ringrift init") as caught:
        standalone = ActionHandler(
            lambda: make_ledger().state,
            propose,
            no_leader,
            "n",
            None,
            SETTINGS,
            VirtualClock(),
            fetch_size,
        )
        await standalone.act(CreateToken(role="node", lifetime_s=60))
    assert caught.value.status == 409


async def test_unauthorized_command_responds_with_403() -> None:
    async def propose(command: Command) -> CommitResult:
        raise c.CommandError("CreateToken is for voters; n is a node.")

    node = ActionHandler(
        lambda: make_ledger().state,
        propose,
        no_leader,
        "n",
        new_token,
        SETTINGS,
        VirtualClock(),
        fetch_size,
    )
    with pytest.raises(RequestError, match="for voters") as caught:
        await node.act(CreateToken(role="node", lifetime_s=60))
    assert caught.value.status == 403


async def test_manual_selfplay_applies_overrides() -> None:
    ledger = make_ledger()
    request = AddSelfplay(config="hex8_2p", games=7, priority=9, node="x-1")
    reply = await make_handler(ledger).act(request)
    item = ledger.state.work.rows[reply.index]
    usual = build_selfplay_item("hex8_2p", SETTINGS.pipeline)
    assert (item.payload.games, item.priority, item.target) == (7, 9, "x-1")  # type: ignore[union-attr]
    assert item.timeout_s == usual.timeout_s
    with pytest.raises(RequestError, match="not trained here"):
        await make_handler(ledger).act(AddSelfplay(config="square8_2p", games=7))


async def test_manual_selfplay_uses_warm_start_teacher() -> None:
    ledger = Ledger.bootstrap()
    handler = make_handler(ledger)
    await handler.act(ShareSettings(values=(("pipeline.warm_start", '"heuristic-2"'),)))
    for teacher in ("heuristic-2", None):
        reply = await handler.act(AddSelfplay(config="hex8_2p", games=7))
        work = ledger.state.work.rows[reply.index].payload
        assert isinstance(work, SelfplayWork)
        assert (work.games, work.active_teacher) == (7, teacher)
        ledger.publish(1)


async def test_manual_training_is_queued_before_it_is_due() -> None:
    ledger = make_ledger()
    with pytest.raises(RequestError, match="games and models of hex8_2p"):
        await make_handler(ledger).act(AddTraining(config="hex8_2p"))
    ledger.register(1)
    reply = await make_handler(ledger).act(AddTraining(config="hex8_2p", node="x-2"))
    item = ledger.state.work.rows[reply.index]
    assert isinstance(item.payload, TrainingWork)
    assert (item.payload.shards, item.target) == ((sha(1),), "x-2")
    with pytest.raises(RequestError, match="already has an open training job"):
        await make_handler(ledger).act(AddTraining(config="hex8_2p"))


async def test_manual_training_without_new_samples_is_refused() -> None:
    ledger = make_ledger()
    ledger.register(1)
    ledger.publish(7, games=ledger.state.shards.rows[sha(1)].facts.full_rows)
    with pytest.raises(RequestError, match="no new samples") as refusal:
        await make_handler(ledger).act(AddTraining(config="hex8_2p"))
    assert refusal.value.status == 409
    assert not ledger.state.work.live("hex8_2p", "training")

    ledger.register(2)
    reply = await make_handler(ledger).act(AddTraining(config="hex8_2p"))
    assert ledger.state.work.rows[reply.index].payload.new_rows > 0


@pytest.mark.parametrize(("node", "needs_gpu"), [(None, True), ("n", False)])
async def test_explicit_node_overrides_gpu_requirement(node: str | None, needs_gpu: bool) -> None:
    ledger = Ledger.bootstrap()
    metadata = make_boot(abilities=make_abilities(gpu="H100"))
    ledger.do(c.JoinMember(node="g", name="g", boot_record=metadata))
    ledger.register(1)
    large = c.ImportNetwork(
        config="hex8_2p",
        model=sha(8),
        bytes=LARGE_MODEL_BYTES,
        parent=None,
        state=None,
        source="x",
        by="n",
    )
    ledger.do(large)
    reply = await make_handler(ledger).act(AddTraining(config="hex8_2p", node=node))
    assert ledger.state.work.rows[reply.index].needs.gpu == needs_gpu


async def test_manual_evaluation_resolves_and_validates_models() -> None:
    ledger = make_ledger()
    with pytest.raises(RequestError, match="no champion yet"):
        await make_handler(ledger).act(AddEvaluation(config="hex8_2p", opponent="heuristic-3"))
    first, second, third = (ledger.publish(number) for number in (7, 8, 9))
    for model in (first, second):
        ledger.do(c.SetChampion(config="hex8_2p", model=model, reason="x", by="n"))
    for request, (candidate, opponent, openings) in (
        (AddEvaluation(config="hex8_2p", opponent="heuristic-3"), (second, "heuristic-3", 20)),
        (
            AddEvaluation(config="hex8_2p", opponent=second, model=first, openings=90),
            (first, second, 90),
        ),
    ):
        reply = await make_handler(ledger).act(request)
        work = ledger.state.work.rows[reply.index].payload
        assert isinstance(work, EvaluationWork)
        assert (work.candidate, work.opponent, work.openings) == (candidate, opponent, openings)
    for model, opponent, message in (
        (None, "abcdef", "Unknown hex8_2p model"),
        (None, second, "against itself"),
        (third, "heuristic-3", "is being evaluated"),
    ):
        with pytest.raises(RequestError, match=message):
            await make_handler(ledger).act(
                AddEvaluation(config="hex8_2p", opponent=opponent, model=model)
            )


async def test_action_times_out_before_the_client(
    autojump_clock: MockClock,
) -> None:
    async def propose(command: Command) -> CommitResult:
        await trio.sleep_forever()
        raise AssertionError

    leaderless = ActionHandler(
        lambda: make_ledger().state,
        propose,
        no_leader,
        "n",
        None,
        SETTINGS,
        VirtualClock(),
        fetch_size,
    )
    with pytest.raises(RequestError, match="outcome unknown") as caught:
        await leaderless.act(RestartNode(node="n"))
    assert caught.value.status == 503
    assert trio.current_time() < 5


class Elections:
    """Three voters led by n. Each transfer elects the next of `winners`; None has no effect."""

    def __init__(self, *winners: str | None) -> None:
        self.ledger = Ledger.bootstrap()
        for node in ("a", "b"):
            self.ledger.do(join_command(node))
        encoded, index = c.encode_command(c.ChangeVoters()), self.ledger.state.index + 1
        self.ledger.state.apply(Entry(index, 1, 0, 0, 0, encoded, ("a", "b", "n")))
        self.winners = list(winners)
        self.term = 4
        self.leader: str | None = "n"

    async def propose(self, command: Command) -> CommitResult:
        assert isinstance(command, c.TransferLeadership)
        assert command.term == self.term  # Leaders ignore requests for other terms.
        winner = self.winners.pop(0)
        if winner is not None:
            self.term, self.leader = self.term + 1, winner
        return CommitResult(self.ledger.state.index, self.ledger.do(command))

    def make_handler(self) -> ActionHandler:
        state, clock = (lambda: self.ledger.state), VirtualClock()
        leading = lambda: (self.term, self.leader)  # noqa: E731
        return ActionHandler(state, self.propose, leading, "n", None, SETTINGS, clock, fetch_size)


@pytest.mark.parametrize(
    ("to", "winners", "expected"),
    [
        ("a", ("a",), "a is now the leader"),
        ("a", ("b", "n", "a"), "a is now the leader"),
        (None, ("n", "b"), "b is now the leader"),
        ("n", (None,), "n is now the leader"),
        ("a", (None,), "leadership transfer was requested, but has not finished: outcome unknown"),
    ],
)
async def test_leadership_transfer_retries_if_wrong_voter_wins(
    to: str | None, winners: tuple[str | None, ...], expected: str, autojump_clock: MockClock
) -> None:
    elections = Elections(*winners)
    reply = await elections.make_handler().act(TransferLeadership(to=to))
    assert reply.text == expected
    assert elections.winners == []
    assert trio.current_time() < 5


async def test_rediscovered_leader_does_not_count_as_transfer(
    autojump_clock: MockClock,
) -> None:
    elections = Elections("n", "b")
    elections.leader = None

    async def discover_leader() -> None:
        await trio.sleep(1)
        elections.leader = elections.leader or "n"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(discover_leader)
        reply = await elections.make_handler().act(TransferLeadership())
    assert reply.text == "b is now the leader"


def import_action(number: int) -> ImportGames:
    metadata = convert(shard(number), Shard, from_attributes=True)
    return ImportGames(shard=metadata, written_ms=5, source="gpu-3")


async def test_import_requires_local_files() -> None:
    ledger = Ledger.bootstrap()
    for missing in (import_action(6), ImportNetwork("hex8_2p", sha(8), "x", state=sha(6))):
        with pytest.raises(RequestError, match="`ringrift import`"):
            await make_handler(ledger).act(missing)
    assert (await make_handler(ledger).act(import_action(7))).text == "imported 32 hex8_2p games"
    assert ledger.state.shards.rows[sha(7)].facts == shard(7)
    network = ImportNetwork(config="hex8_2p", model=sha(8), source="gpu-3", state=sha(9))
    await make_handler(ledger).act(network, "ada")
    assert ledger.state.models.rows[sha(8)].imported == Imported("gpu-3", "ada", 5000, sha(9))
    with pytest.raises(RequestError, match="not trained here"):
        await make_handler(ledger).act(replace(network, config="square8_2p"))


async def test_import_records_the_architecture() -> None:
    async def read_architecture(sha256: str) -> str:
        return "4 × 48"

    ledger = Ledger.bootstrap()
    handler = make_handler(ledger)
    handler.read_architecture = read_architecture
    await handler.act(ImportNetwork("hex8_2p", sha(8), "laptop"))
    recorded = ledger.state.models.rows[sha(8)].imported.architecture or None
    assert recorded == "4 × 48"


@pytest.mark.compatibility
async def test_old_state_format_allows_only_the_actions_that_finish_an_upgrade() -> None:
    ledger = Ledger.bootstrap(MIN_WORKING_FORMAT - 1)
    handler = make_handler(ledger)
    with pytest.raises(RequestError, match="Finish the upgrade"):
        await handler.act(SetConfigMode("hex8_2p", "paused"))
    assert ledger.state.configs.is_active("hex8_2p")
    await handler.act(SetNodeMode("n", "draining"))
    assert ledger.state.members.rows["n"].mode == "draining"
