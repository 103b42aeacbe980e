"""Withdrawing a model, a shard or a node removes what depends on it, and nothing else."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.titles import CPU_CHAMPION, get_title
from ringrift.cluster.state.work import EvaluationWork, TransferWork
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    ledger_with_nodes,
    match,
    sha,
    training,
    training_outcome,
)
from tests.support.cluster.state.invalid_reports import adding

FIRST, SECOND, THIRD = map(sha, (101, 102, 103))
USES = {
    "parent": lambda model: training((sha(1),), model),
    "source": lambda model: TransferWork(model, CONFIG, "n"),
    "candidate": lambda model: EvaluationWork(model, "random-1", 20, 32),
    "opponent": lambda model: EvaluationWork(THIRD, model, 20, 32),
}


@pytest.fixture
def ledger() -> Ledger:
    """Nodes n and m, and three unrelated models, of which the first is the champion."""
    ledger = ledger_with_nodes("m")
    for number in (101, 102, 103):
        ledger.publish(number)
    crown(ledger, FIRST)
    return ledger


def crown(ledger: Ledger, model: str, **options):
    return ledger.apply(c.SetChampion(config=CONFIG, model=model, reason="test", by="n", **options))


def roll_back(ledger: Ledger, model: str):
    return ledger.apply(c.RollBack(config=CONFIG, champion=model, reason="test", by="n"))


def name_events(applied) -> list[str]:
    return [type(event).__name__ for event in applied.events]


def fail_check(ledger: Ledger, node: str = "m", boot: int = 1):
    return ledger.apply(c.FailCheck(node=node, boot=boot, started_at_index=0, error="wrong"))


def play(ledger: Ledger, node: str, model: str, opponent: str, rating=UNSET) -> int:
    item = ledger.add(EvaluationWork(model, opponent, 20, 32, None, 0, rating))
    claim = ledger.claim(node=node).claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(5, 5, 10)))
    return item


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("model", [FIRST, SECOND], ids=["restored", "rejected"])
def test_rollback_cancels_only_work_that_uses_a_rejected_model(ledger, use, model):
    crown(ledger, SECOND)
    item = ledger.add(USES[use](model))
    events = name_events(roll_back(ledger, SECOND))
    assert ledger.state.work.rows[item].live == (model == FIRST)
    assert {"ChampionRolledBack", "ModelPromoted", "GeneratorChanged"} <= set(events)


@pytest.mark.parametrize("model", [FIRST, SECOND], ids=["rejected", "unrelated"])
def test_rollback_stops_self_play_only_with_a_rejected_model(ledger, model):
    ledger.do(c.SetGenerator(config=CONFIG, model=model, cpu_model=model, reason="test"))
    ledger.do(c.SetCpuChampion(config=CONFIG, model=model, previous=FIRST, reason="test"))
    item = ledger.add()
    ledger.claim()
    roll_back(ledger, FIRST)
    row = ledger.state.configs.rows[CONFIG]
    uses = (row.generator, row.cpu_generator, row.cpu_champion, ledger.state.work.rows[item].live)
    assert set(map(bool, uses)) == {model == SECOND}


def test_rollbacks_retrace_the_promotions(ledger):
    for model in (THIRD, THIRD, SECOND):
        crown(ledger, model)
    for champion, former in (SECOND, (FIRST,)), (THIRD, ()):
        assert roll_back(ledger, champion).result.message.code == "rolled_back"
        assert (ledger.state.configs.rows[CONFIG].former_champions or ()) == former


def test_lineage_restart_announces_a_self_play_model_once(ledger):
    events = [name_events(crown(ledger, SECOND, restart_lineage=True)) for _ in range(2)]
    assert events == [["ModelPromoted", "GeneratorChanged"], []]


@pytest.mark.parametrize("use", USES)
def test_queued_work_needs_a_known_model_and_keeps_it_from_retirement(ledger, use):
    assert ledger.do(adding(USES[use](sha(999)))).code == "unknown_model"
    ledger.do(c.Reject(config=CONFIG, model=SECOND, verdict=Verdict("rejected", FIRST, (), "weak")))
    ledger.publish(104)
    item = ledger.add(USES[use](SECOND))
    for is_kept in (True, False):
        ledger.do(c.RetireModels(models=(SECOND,)))
        assert (SECOND in ledger.state.models.rows) == is_kept
        ledger.do(c.CancelWork(item=item, by="n"))


def test_long_history_keeps_all_champions_and_the_self_play_model(ledger):
    ledger.do(c.SetGenerator(config=CONFIG, model=FIRST, reason="test"))
    models = [SECOND, THIRD, *(ledger.publish(n, state=sha(n + 100)) for n in range(104, 114))]
    for model in models:
        crown(ledger, model)
    ledger.add(EvaluationWork(models[-1], "random-1", 20, 32))

    def list_needed(kind: str) -> set[str]:
        return {file.sha256 for file in ledger.state.needed_files() if file.kind == kind}

    assert list_needed("network") == {FIRST, *models}
    assert {it.sha256 for it in ledger.state.list_models_in_use()} == {FIRST, *models[-9:]}
    assert list_needed("optimiser") == {sha(212), sha(213)}
    ledger.do(c.ReportFiles(node="n", lacks=tuple(models)))
    assert list_needed("network") == {FIRST, *models[-3:]}
    assert {model.sha256 for model in ledger.state.list_models_in_use()} == list_needed("network")


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize(("number", "trained_games"), [(1, 20), (2, 10), (3, 30), (4, 30)])
def test_removed_shard_reduces_the_trained_totals_only_if_it_was_trained_on(
    is_lost, number, trained_games
):
    ledger = Ledger.bootstrap()
    for each, games in enumerate((10, 20, 1, 25), start=1):
        ledger.register(each, games=games)
    item = ledger.add(replace(training((sha(1), sha(2)), games=30), rows_seen=150))
    ledger.do(
        c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=training_outcome(FIRST))
    )
    shards = (sha(number),)
    drop = c.DropGames(config=CONFIG, selection="test", shards=shards, by="n")
    ledger.do(c.ForgetShards(shards=shards) if is_lost else drop)
    row = ledger.state.configs.rows[CONFIG]
    assert (row.games_fitted, row.rows_fitted) == (trained_games, 5 * trained_games)
    assert ledger.do(adding(training(shards))).code == "unknown_shard"


def test_failed_check_discards_only_the_nodes_matches_since_its_last_pass(ledger):
    play(ledger, "m", SECOND, "random-1")
    ledger.do(c.PassCheck(node="m", boot=1))
    play(ledger, "m", SECOND, "heuristic-1")
    play(ledger, "m", FIRST, "heuristic-1", "manual")
    ledger.do(c.EvictWork(items=(play(ledger, "m", SECOND, FIRST),)))
    play(ledger, "n", THIRD, FIRST)
    chunks = [ledger.add(EvaluationWork(it, FIRST, 20, 32, None, 20)) for it in (SECOND, THIRD)]
    assert name_events(fail_check(ledger))[:2] == ["CheckFailed", "NodeQuarantined"]
    state = ledger.state
    assert [list(state.models.rows[it].matches) for it in (FIRST, SECOND, THIRD)] == [
        [],
        ["random-1"],
        [FIRST],
    ]
    assert [item.id for item in state.work.pending()] == chunks[1:]


def test_match_that_was_running_during_the_last_pass_is_discarded(ledger):
    item = ledger.add(EvaluationWork(SECOND, "random-1", 20, 32))
    claim = ledger.claim(node="m").claim
    ledger.do(c.PassCheck(node="m", boot=1))
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(5, 5, 10)))
    fail_check(ledger)
    assert not ledger.state.models.rows[SECOND].matches


@pytest.mark.parametrize(
    ("node", "opponent", "rating", "is_reopened"),
    [
        ("m", "random-1", UNSET, True),
        ("m", "random-1", "manual", False),
        ("m", FIRST, UNSET, True),
        ("n", FIRST, UNSET, False),
    ],
)
def test_rejection_is_reopened_only_if_it_rests_on_the_failed_node(
    ledger, node, opponent, rating, is_reopened
):
    item = play(ledger, node, SECOND, opponent, rating)
    if opponent == FIRST:  # The tally outlasts the item.
        ledger.do(c.EvictWork(items=(item,)))
    ledger.do(c.Reject(config=CONFIG, model=SECOND, verdict=Verdict("rejected", FIRST, (), "weak")))
    fail_check(ledger)
    assert (ledger.state.models.rows[SECOND].verdict is None) == is_reopened


def test_only_the_current_boot_is_quarantined_and_then_contributes_nothing(ledger):
    claim = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)
    for node, boot in ("n", 2), ("unknown", 1):
        assert fail_check(ledger, node, boot).result.code == "boot_not_current"
        assert ledger.do(replace(claim, node=node, boot=boot)).code == "boot_not_current"
    fail_check(ledger, "n")
    assert ledger.do(claim).code == ledger.register(5).code == "node_in_quarantine"


def test_revocation_releases_only_the_members_own_work(ledger):
    items = [ledger.add(target=node) for node in "mmmn"]
    ledger.claim(2, "m")
    ledger.do(join_command("m"))  # Repeating a boot keeps its claims.
    assert name_events(ledger.apply(c.RevokeMember(member="m", by="n"))).count("WorkReturned") == 2
    assert [ledger.state.work.rows[item].target for item in items] == [None, None, None, "n"]
    assert ledger.submit(0, 0, c.OpenSession(owner="m", boot=2)).code == "caller_revoked"


@pytest.mark.parametrize(
    ("command", "is_cleared"),
    [
        (join_command("m", 1), False),
        (join_command("m", 2), True),
        (c.ResetCircuits(node="m", circuit="selfplay", by="n"), True),
        (c.ResetCircuits(node="m", circuit=f"selfplay:{CONFIG}", by="n"), True),
        (c.ResetCircuits(node="m", circuit="training", by="n"), False),
    ],
)
def test_restart_or_matching_reset_ends_a_failure_streak(ledger, command, is_cleared):
    ledger.do(c.FailWork(item=ledger.add(), claim=ledger.claim(node="m").claim, reason="crashed"))
    ledger.do(command)
    assert (ledger.state.failures.find("m", "selfplay") is None) == is_cleared


@pytest.mark.parametrize(
    ("outcome", "is_cleared"), [(SELFPLAY_DONE, True), (match(1, 1, 1), False)]
)
def test_only_an_accepted_result_ends_a_failure_streak(ledger, outcome, is_cleared):
    first, second = ledger.add(), ledger.add()
    claim = ledger.claim(2).claim
    ledger.do(c.FailWork(item=first, claim=claim, reason="crashed"))
    ledger.do(c.CompleteWork(item=second, claim=claim, outcome=outcome))
    assert (ledger.state.failures.find("n", "selfplay") is None) == is_cleared


@pytest.mark.parametrize(
    ("running", "waiting", "is_blamed"),
    [
        (SELFPLAY, USES["opponent"](FIRST), True),
        (SELFPLAY, SELFPLAY, False),
        (USES["parent"](FIRST), USES["opponent"](FIRST), False),
        (USES["candidate"](SECOND), USES["opponent"](FIRST), False),
    ],
)
def test_node_is_blamed_only_for_a_test_that_it_was_free_to_claim(
    ledger, running, waiting, is_blamed
):
    ledger.add(running)
    ledger.claim(node="m")
    ledger.do(c.ReleaseWork(item=ledger.add(waiting, target="m")))
    assert ("m" in ledger.state.failures.rows) == is_blamed


def test_cpu_title_never_returns_to_a_rolled_back_holder(ledger):
    for model in (SECOND, FIRST, THIRD):
        crown(ledger, model)
    crown(ledger, FIRST)
    roll_back(ledger, FIRST)
    assert get_title(ledger.state.configs, CONFIG, CPU_CHAMPION)[:2] == (THIRD, (SECOND,))
