"""Actions become commands on what exists; the log's refusals become sentences."""

from typing import get_args

import pytest
import trio
from cluster_support import (
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_abilities,
    make_boot,
    sha,
    shard,
)
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.api.actions import ActionHandler, build_command
from ringrift.node.net.access import RequestError
from ringrift.node.pipeline.selfplay import build_selfplay_item
from ringrift.node.raft.replica import CommitResult, NotLeaderError
from ringrift.node.runtime.settings import Settings
from ringrift.node.state import commands as c
from ringrift.node.state.commands import Command
from ringrift.node.state.formats import CPU_FALLBACK, IMPORTS, LOOKAHEAD_MODELS, WARM_STARTS
from ringrift.node.state.models import Imported
from ringrift.node.state.work import EvaluationWork, SelfplayWork, TrainingWork
from ringrift.wire.actions import (
    ActionRequest,
    AddEvaluation,
    AddSelfplay,
    AddTraining,
    CancelWork,
    ChangeRole,
    CreateToken,
    DropGames,
    ImportGames,
    ImportNetwork,
    RestartNode,
    RetryWork,
    RevokeMember,
    RevokeToken,
    SetConfigMode,
    SetNodeMode,
    SetTiming,
    Shard,
    ShareSettings,
    TransferLeadership,
)
from ringrift.wire.decoding import convert
from ringrift.wire.raft import Entry
from tests.node.virtual_clock import VirtualClock

SETTINGS = Settings(profile="test")


def invite() -> tuple[str, str]:
    return "ab" * 32, "rr1.word"


async def size_of(sha256: str) -> int | None:
    """Files 7 to 9 were put into the store of this node."""
    return 5000 if sha256 in (sha(7), sha(8), sha(9)) else None


def operators(ledger: Ledger) -> ActionHandler:
    async def propose(command: Command) -> CommitResult:
        result = ledger.do(command)
        return CommitResult(ledger.state.index, result)

    return ActionHandler(
        lambda: ledger.state,
        propose,
        lambda: (1, "n"),
        "n",
        invite,
        SETTINGS,
        VirtualClock(),
        size_of,
    )


def nobody() -> tuple[int, None]:
    """Who leads, where nobody does."""
    return 1, None


def ledger() -> Ledger:
    made = Ledger.bootstrap()
    for node in ("x-1", "x-2"):
        made.do(join_command(node, 1, name="x"))
    return made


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
def test_an_action_becomes_its_command(request_: ActionRequest, command: Command) -> None:
    assert build_command(request_, ledger().state, "n") == command


def test_what_an_action_says_its_command_says_in_the_same_words() -> None:
    for action in get_args(ActionRequest):
        if action not in (AddSelfplay, AddTraining, AddEvaluation, DropGames, RevokeToken):
            command = getattr(c, action.__name__)
            assert set(action.__struct_fields__) < set(command.__struct_fields__)


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (SetNodeMode(node="y", mode="active"), "n, x-1, x-2"),
        (RestartNode(node="x"), "x-1, x-2"),
        (SetConfigMode(config="square8_2p", mode="paused"), "hex8_2p"),
        (CancelWork(item=99), "item 99 does not exist"),
        (RetryWork(item=99), "item 99 does not exist"),
    ],
)
def test_what_does_not_exist_is_refused_with_what_does(request_: ActionRequest, words: str) -> None:
    with pytest.raises(RequestError) as caught:
        build_command(request_, ledger().state, "n")
    assert caught.value.status == 404
    assert words in str(caught.value)


async def test_the_answer_is_index_and_sentence_and_a_refusal_is_a_conflict() -> None:
    made = ledger()
    item = made.add()
    subject = operators(made)
    reply = await subject.act(CancelWork(item=item))
    assert reply.index == made.state.index
    assert str(item) in reply.text
    retried = await subject.act(RetryWork(item=item))
    assert retried.text == f"#{retried.index} is queued"
    await subject.act(CancelWork(item=retried.index))
    item = made.add()
    made.do(c.CompleteWork(item=item, claim=made.claim().claim, outcome=SELFPLAY_DONE))
    with pytest.raises(RequestError) as caught:
        await subject.act(CancelWork(item=item))
    assert caught.value.status == 409
    assert made.state.work.rows[item].state == "completed"


async def test_the_first_change_of_a_setting_can_be_undone() -> None:
    made = Ledger.bootstrap(state_format=4)
    await operators(made).act(ShareSettings(values=(("pipeline.batch_size", "32"),)))
    row = made.state.settings.rows["pipeline.batch_size"]
    assert (row.value, row.by) == ("32", "n")
    assert row.before == "null"
    assert list(made.state.settings.rows) == ["pipeline.batch_size"]


async def test_without_a_leader_nothing_is_decided_and_it_is_said() -> None:
    async def propose(command: Command) -> CommitResult:
        raise NotLeaderError(None)

    with pytest.raises(RequestError) as caught:
        lost = ActionHandler(
            lambda: ledger().state, propose, nobody, "n", None, SETTINGS, VirtualClock(), size_of
        )
        await lost.act(RestartNode(node="n"))
    assert caught.value.status == 503


async def test_a_token_is_in_the_reply_and_only_its_hash_in_the_state() -> None:
    made = ledger()
    reply = await operators(made).act(CreateToken(role="voter", lifetime_s=60))
    assert reply.token == "rr1.word"
    (token,) = made.state.tokens.rows.values()
    assert (token.role, token.lifetime_s) == ("voter", 60)
    assert list(made.state.tokens.rows) == ["ab" * 32]


async def test_a_cluster_of_one_says_how_others_could_join() -> None:
    async def propose(command: Command) -> CommitResult:
        raise AssertionError("nothing is to be decided")

    with pytest.raises(RequestError, match="ringrift init") as caught:
        lone = ActionHandler(
            lambda: ledger().state, propose, nobody, "n", None, SETTINGS, VirtualClock(), size_of
        )
        await lone.act(CreateToken(role="node", lifetime_s=60))
    assert caught.value.status == 409


async def test_what_a_peer_may_not_is_forbidden() -> None:
    async def propose(command: Command) -> CommitResult:
        raise c.CommandError("CreateToken is for voters; n is a node.")

    node = ActionHandler(
        lambda: ledger().state, propose, nobody, "n", invite, SETTINGS, VirtualClock(), size_of
    )
    with pytest.raises(RequestError, match="for voters") as caught:
        await node.act(CreateToken(role="node", lifetime_s=60))
    assert caught.value.status == 403


async def test_selfplay_is_queued_as_usual_but_for_what_was_asked() -> None:
    made = ledger()
    asked = AddSelfplay(config="hex8_2p", games=7, priority=9, node="x-1")
    reply = await operators(made).act(asked)
    item = made.state.work.rows[reply.index]
    usual = build_selfplay_item("hex8_2p", SETTINGS.pipeline)
    assert (item.payload.games, item.priority, item.target) == (7, 9, "x-1")  # type: ignore[union-attr]
    assert item.timeout_s == usual.timeout_s
    with pytest.raises(RequestError, match="not trained here"):
        await operators(made).act(AddSelfplay(config="square8_2p", games=7))


async def test_selfplay_by_hand_has_the_teacher_of_a_warm_start() -> None:
    made = Ledger.bootstrap(state_format=WARM_STARTS)
    subject = operators(made)
    await subject.act(ShareSettings(values=(("pipeline.warm_start", '"heuristic-2"'),)))
    for teacher in ("heuristic-2", None):
        reply = await subject.act(AddSelfplay(config="hex8_2p", games=7))
        work = made.state.work.rows[reply.index].payload
        assert isinstance(work, SelfplayWork)
        assert (work.games, work.active_teacher) == (7, teacher)
        made.publish(1)


async def test_a_fit_that_is_not_due_is_queued_on_all_that_there_is() -> None:
    made = ledger()
    with pytest.raises(RequestError, match="games and models of hex8_2p"):
        await operators(made).act(AddTraining(config="hex8_2p"))
    made.register(1)
    reply = await operators(made).act(AddTraining(config="hex8_2p", node="x-2"))
    item = made.state.work.rows[reply.index]
    assert isinstance(item.payload, TrainingWork)
    assert (item.payload.shards, item.target) == ((sha(1),), "x-2")
    with pytest.raises(RequestError, match="open already"):
        await operators(made).act(AddTraining(config="hex8_2p"))


@pytest.mark.parametrize(("node", "needs_card"), [(None, True), ("n", False)])
async def test_a_large_fit_may_be_given_to_a_node_without_a_card(
    node: str | None, needs_card: bool
) -> None:
    made = Ledger.bootstrap(state_format=CPU_FALLBACK)
    said = make_boot(supports=CPU_FALLBACK, abilities=make_abilities(gpu="H100"))
    made.do(c.JoinMember(node="g", name="g", life=said))
    made.register(1)
    large = c.ImportNetwork(
        config="hex8_2p", model=sha(8), bytes=27_000_000, parent=None, state=None, source="x",
        by="n",
    )  # fmt: skip
    made.do(large)
    reply = await operators(made).act(AddTraining(config="hex8_2p", node=node))
    assert made.state.work.rows[reply.index].needs.gpu == needs_card


async def test_a_match_is_queued_of_the_champion_or_of_whom_was_named() -> None:
    made = ledger()
    with pytest.raises(RequestError, match="no champion yet"):
        await operators(made).act(AddEvaluation(config="hex8_2p", opponent="heuristic-3"))
    first, second, third = (made.publish(number) for number in (7, 8, 9))
    for model in (first, second):
        made.do(c.SetChampion(config="hex8_2p", model=model, reason="x", by="n"))
    for asked, (candidate, opponent, openings) in (
        (AddEvaluation(config="hex8_2p", opponent="heuristic-3"), (second, "heuristic-3", 20)),
        (
            AddEvaluation(config="hex8_2p", opponent=second, model=first, openings=90),
            (first, second, 90),
        ),
    ):
        reply = await operators(made).act(asked)
        work = made.state.work.rows[reply.index].payload
        assert isinstance(work, EvaluationWork)
        assert (work.candidate, work.opponent, work.openings) == (candidate, opponent, openings)
    for model, opponent, why in (
        (None, "abcdef", "Unknown hex8_2p model"),
        (None, second, "against itself"),
        (third, "heuristic-3", "is being evaluated"),
    ):
        with pytest.raises(RequestError, match=why):
            await operators(made).act(
                AddEvaluation(config="hex8_2p", opponent=opponent, model=model)
            )


async def test_where_nobody_leads_it_is_said_before_the_asker_gives_up(
    autojump_clock: MockClock,
) -> None:
    async def propose(command: Command) -> CommitResult:
        await trio.sleep_forever()
        raise AssertionError

    lost = ActionHandler(
        lambda: ledger().state, propose, nobody, "n", None, SETTINGS, VirtualClock(), size_of
    )
    with pytest.raises(RequestError, match="outcome unknown") as caught:
        await lost.act(RestartNode(node="n"))
    assert caught.value.status == 503
    assert trio.current_time() < 5


class Elections:
    """Three voters whom n leads, where each wish for another begins an election with a known end;
    None: it begins none."""

    def __init__(self, *winners: str | None) -> None:
        self.ledger = Ledger.bootstrap()
        for node in ("a", "b"):
            self.ledger.do(join_command(node))
        named, index = c.encode_command(c.ChangeVoters()), self.ledger.state.index + 1
        self.ledger.state.apply(Entry(index, 1, 0, 0, 0, named, ("a", "b", "n")))
        self.winners = list(winners)
        self.term = 4
        self.leader: str | None = "n"

    async def propose(self, command: Command) -> CommitResult:
        assert isinstance(command, c.TransferLeadership)
        assert command.term == self.term  # or no leader would take notice
        winner = self.winners.pop(0)
        if winner is not None:
            self.term, self.leader = self.term + 1, winner
        return CommitResult(self.ledger.state.index, self.ledger.do(command))

    def operators(self) -> ActionHandler:
        state, clock = (lambda: self.ledger.state), VirtualClock()
        leading = lambda: (self.term, self.leader)  # noqa: E731
        return ActionHandler(state, self.propose, leading, "n", None, SETTINGS, clock, size_of)


@pytest.mark.parametrize(
    ("to", "winners", "answer"),
    [
        ("a", ("a",), "a leads now"),
        ("a", ("b", "n", "a"), "a leads now"),
        (None, ("n", "b"), "b leads now"),
        ("n", (None,), "n leads now"),
        ("a", (None,), "leadership transfer was requested, but has not finished: outcome unknown"),
    ],
)
async def test_who_is_to_lead_is_elected_again_where_another_won(
    to: str | None, winners: tuple[str | None, ...], answer: str, autojump_clock: MockClock
) -> None:
    elections = Elections(*winners)
    reply = await elections.operators().act(TransferLeadership(to=to))
    assert reply.text == answer
    assert elections.winners == []
    assert trio.current_time() < 5


async def test_who_led_before_is_no_other_leader_although_nobody_was_known(
    autojump_clock: MockClock,
) -> None:
    elections = Elections("n", "b")
    elections.leader = None

    async def hear() -> None:
        await trio.sleep(1)
        elections.leader = elections.leader or "n"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hear)
        reply = await elections.operators().act(TransferLeadership())
    assert reply.text == "b leads now"


def games(number: int) -> ImportGames:
    said = convert(shard(number), Shard, from_attributes=True)
    return ImportGames(shard=said, written_ms=5, source="gpu-3")


async def test_what_is_imported_must_be_among_the_files_of_the_node() -> None:
    made = Ledger.bootstrap(state_format=IMPORTS)
    for missing in (games(6), ImportNetwork("hex8_2p", sha(8), "x", state=sha(6))):
        with pytest.raises(RequestError, match="`ringrift import` puts it there"):
            await operators(made).act(missing)
    assert (await operators(made).act(games(7))).text == "32 games of hex8_2p are imported"
    assert made.state.shards.rows[sha(7)].facts == shard(7)
    network = ImportNetwork(config="hex8_2p", model=sha(8), source="gpu-3", state=sha(9))
    await operators(made).act(network, "ada")
    assert made.state.models.rows[sha(8)].imported == Imported("gpu-3", "ada", 5000, sha(9))
    with pytest.raises(RequestError, match="not trained here"):
        await operators(made).act(replace(network, config="square8_2p"))


async def test_nothing_is_imported_until_all_nodes_are_upgraded() -> None:
    made = Ledger.bootstrap(state_format=IMPORTS - 1)
    begun = made.state.index
    with pytest.raises(RequestError, match="needs format"):
        await operators(made).act(games(7))
    assert made.state.index == begun


async def test_nor_a_network_that_some_nodes_could_not_load() -> None:
    scout = ImportNetwork("hex8_2p", sha(8), "laptop", outlook=True)
    with pytest.raises(RequestError, match="needs format"):
        await operators(Ledger.bootstrap(state_format=LOOKAHEAD_MODELS - 1)).act(scout)
    made = Ledger.bootstrap(state_format=LOOKAHEAD_MODELS)
    await operators(made).act(scout)
    assert sha(8) in made.state.models.rows
