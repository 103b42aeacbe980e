"""Evaluation scheduling, promotion and selection of the self-play model."""

import msgspec
import pytest
from msgspec import UNSET

from ringrift.cluster.pipeline.evaluation import matches
from ringrift.cluster.pipeline.evaluation.budget import measure_core_time
from ringrift.cluster.pipeline.models.ratings import collect_matches
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Done
from ringrift.cluster.state.work import EvaluationWork, TransferOutcome, TransferWork
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.stats.promotion import HEURISTIC, RANDOM, expected_win_rate
from ringrift.tui.dashboard.notable import NOTABLE_EVENTS
from ringrift.wire.events import CandidateSkipped, PromotionRejected
from tests.support.cluster.pipeline.evaluation import (
    decide_promotions,
    is_within_budget,
    plan_matches,
    schedule_evaluations,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    join_command,
    ledger_with_nodes,
    make_abilities,
    make_boot,
    match,
    sha,
    win_promotion,
)

PIPELINE = PipelineSettings(min_new_samples=320, evaluation_share=1.0)
PROMOTION = PromotionSettings()
STRONG = (0, 0, 20)
EVEN = (5, 10, 5)
WEAK = (18, 2, 0)


def opponents(commands: list[c.Command]) -> list[tuple[str, str]]:
    return [
        (command.payload.candidate, command.payload.opponent)
        for command in commands
        if isinstance(command, c.AddWork) and isinstance(command.payload, EvaluationWork)
    ]


def apply_all(ledger: Ledger, commands: list[c.Command]) -> None:
    for command in commands:
        ledger.do(command)


def test_candidate_plays_the_champion_before_the_baselines() -> None:
    ledger = Ledger.bootstrap()
    assert schedule_evaluations(ledger.state, PIPELINE) == []
    first = ledger.publish(5)
    planned = schedule_evaluations(ledger.state, PIPELINE)
    assert opponents(planned) == [(first, HEURISTIC)]
    apply_all(ledger, planned)
    assert schedule_evaluations(ledger.state, PIPELINE) == []
    win_promotion(ledger, first)
    second = ledger.publish(6)
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [(second, first)]
    ledger.record(second, first, *STRONG)
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [(second, HEURISTIC)]
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert schedule_evaluations(ledger.state, PIPELINE) == []


def queue_chunks(ledger: Ledger, settings: PipelineSettings = PIPELINE) -> list[tuple[int, int]]:
    """Queue the next chunks and return them as (first opening, opening count)."""
    planned = schedule_evaluations(ledger.state, settings)
    apply_all(ledger, planned)
    payloads = [w.payload for w in planned if isinstance(w, c.AddWork)]
    works = [payload for payload in payloads if isinstance(payload, EvaluationWork)]
    return [(w.first_opening, w.openings) for w in works if w.first_opening is not UNSET]


def play(ledger: Ledger, *histogram: int, node: str = "n") -> None:
    """Claim and complete one chunk on a node."""
    claimed = ledger.claim(node=node)
    outcome = match(*histogram)
    done = c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome)
    assert isinstance(ledger.do(done), Done)


def verdicts(ledger: Ledger) -> list[str]:
    decided = [model.verdict for model in ledger.state.models.for_config(CONFIG)]
    return [verdict.decision for verdict in decided if verdict is not None]


def ledger_with_challenger() -> Ledger:
    """Create a ledger with a champion and a candidate."""
    ledger = Ledger.bootstrap()
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    return ledger


def test_champion_test_runs_in_chunks_until_it_ends() -> None:
    ledger = ledger_with_challenger()
    for first in (0, 20):
        assert queue_chunks(ledger) == [(first, 20)]
        assert (queue_chunks(ledger), decide_promotions(ledger.state, PROMOTION)) == ([], [])
        play(ledger, 4, 10, 6)
    assert ledger.state.models.rows[sha(6)].matches[sha(5)].histogram == (8, 20, 12)
    assert queue_chunks(ledger) == [(40, 20), (60, 20)]
    play(ledger, *WEAK)
    finish_test(ledger, sha(6), 0.3)
    assert verdicts(ledger) == ["promoted", "rejected"]
    assert queue_chunks(ledger) == []


def test_concurrent_chunks_are_analyzed_after_all_finish() -> None:
    ledger = ledger_with_challenger()
    for node in ("m", "o"):
        ledger.do(msgspec.structs.replace(join_command(node), boot_record=make_boot()))
    for _ in range(2):
        assert len(queue_chunks(ledger)) == 1
        play(ledger, 4, 10, 6)
    # Concurrency is capped at the number of chunks already played.
    assert queue_chunks(ledger) == [(40, 20), (60, 20)]
    play(ledger, *STRONG, node="m")
    assert (queue_chunks(ledger), decide_promotions(ledger.state, PROMOTION)) == ([], [])
    play(ledger, 4, 10, 6, node="o")
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [(sha(6), HEURISTIC)]


def test_promising_candidate_is_not_superseded() -> None:
    ledger = ledger_with_challenger()
    queue_chunks(ledger)
    play(ledger, 2, 10, 8)
    ledger.publish(7)
    assert queue_chunks(ledger) == [(20, 20)]
    finish_test(ledger, sha(6), 0.7)
    assert verdicts(ledger) == ["promoted", "promoted"]


def test_newest_candidate_plays_a_new_champion():
    ledger = ledger_with_challenger()
    queue_chunks(ledger)
    play(ledger, 2, 10, 8)
    ledger.do(c.SetChampion(config=CONFIG, model=ledger.publish(7), reason="manual", by="n"))
    newest = ledger.publish(8)
    commands = schedule_evaluations(ledger.state, PIPELINE)
    assert opponents([it for it in commands if isinstance(it, c.AddWork)]) == [(newest, sha(7))]


@pytest.mark.parametrize(
    ("state_format", "event"),
    [
        pytest.param(14, PromotionRejected, marks=pytest.mark.compatibility),
        (NEWEST, CandidateSkipped),
    ],
)
def test_superseded_candidate_is_not_a_notable_event(state_format: int, event: type) -> None:
    ledger = Ledger.bootstrap(state_format)
    ledger.publish(5)
    ledger.publish(6)
    rejection, *_ = schedule_evaluations(ledger.state, PIPELINE)
    assert [type(it) for it in ledger.apply(rejection).events] == [event]
    assert CandidateSkipped.__struct_config__.tag not in NOTABLE_EVENTS


def finish_test(ledger: Ledger, model: str, win_rate: float) -> list[EvaluationWork]:
    """Play a candidate's matches at exactly `win_rate` against the champion, and return them."""
    played: list[EvaluationWork] = []
    surplus = 0.0
    while ledger.state.models.rows[model].verdict is None:
        queue_chunks(ledger)
        work = next(ledger.state.work.pending()).payload
        assert isinstance(work, EvaluationWork)
        played.append(work)
        surplus += work.openings * (win_rate - 0.5)
        shift = int(surplus)
        surplus -= shift
        quarter = work.openings // 4
        chunk = (quarter - shift, work.openings - 2 * quarter, quarter + shift)
        play(ledger, *(STRONG if work.opponent == HEURISTIC else chunk))
        apply_all(ledger, decide_promotions(ledger.state, PROMOTION))
    return played


@pytest.mark.parametrize(("elo", "decision"), [(25, "promoted"), (15, "rejected")])
def test_close_test_ends_at_its_full_length_whatever_came_before(elo: int, decision: str) -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    for number in range(10):
        model = ledger.publish(1_000 + number)
        ledger.record(model, champion, *EVEN)
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=Verdict("rejected", None, (), "")))
    played = finish_test(ledger, ledger.publish(6), expected_win_rate(elo, 2))
    chunks = [(it.first_opening, it.openings) for it in played if it.opponent == champion]
    assert chunks == [(first, 20) for first in range(0, 160, 20)]
    assert verdicts(ledger)[-1] == decision


def test_ratings_count_a_lead_from_even_openings_as_smaller() -> None:
    ledger = ledger_with_challenger()
    ledger.record(sha(6), sha(5), 2, 8, 10)
    (rated,) = collect_matches([ledger.state.models.rows[sha(6)]])
    assert 26 < rated.wins_a < 27 and rated.games == 40


def test_candidate_that_has_beaten_the_champion_does_not_wait_for_budget() -> None:
    ledger = Ledger.bootstrap(NEWEST)
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    model = ledger.publish(6)
    ledger.record(model, champion, *STRONG)
    no_budget = msgspec.structs.replace(PIPELINE, evaluation_share=0.0)
    assert opponents(schedule_evaluations(ledger.state, no_budget)) == [(model, HEURISTIC)]


def test_full_share_never_delays_a_match_although_only_matches_have_run() -> None:
    ledger = Ledger.bootstrap(NEWEST)
    for number in range(10, 40):
        ledger.do(
            c.ImportNetwork(
                config=CONFIG,
                model=sha(number),
                bytes=7,
                parent=None,
                state=None,
                source="file",
                by="n",
            )
        )
    ledger.do(c.SetChampion(config=CONFIG, model=sha(10), reason="manual", by="n"))
    candidate = ledger.state.models.rows[sha(11)]
    for number in range(12, 40):
        rating = {"first_opening": 0, "rating": "automatic"} if number % 2 else {}
        item = ledger.add(EvaluationWork(sha(number), sha(10), 20, 8, **rating))
        claim = ledger.claim().claim
        ledger.clock_offset_ms += 1_001 + 37 * number
        ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(*EVEN)))
        assert is_within_budget(ledger.state, candidate, PIPELINE)


def test_sleep_during_a_match_is_not_charged_to_the_budget() -> None:
    ledger = ledger_with_challenger()
    ledger.finish_selfplay(ledger.add(), ledger.claim().claim, 1_000)
    queue_chunks(ledger)
    claimed = ledger.claim()
    ledger.clock_offset_ms += 8 * 3_600_000
    ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(*WEAK)))
    assert measure_core_time(ledger.state, CONFIG).evaluation_s < 0.01 * 1_000


def test_candidate_waits_while_evaluation_is_over_budget() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(5)
    win_promotion(ledger, sha(5))
    ledger.publish(6)
    assert schedule_evaluations(ledger.state, PIPELINE) != []
    no_budget = msgspec.structs.replace(PIPELINE, evaluation_share=0.0)
    assert schedule_evaluations(ledger.state, no_budget) == []


@pytest.mark.parametrize(("slots", "share"), [(4, 1 / 3), (32, 1 / 3)])
def test_evaluation_budget_is_measured_in_cpu_core_time(slots: int, share: float) -> None:
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    machine = msgspec.structs.replace(make_abilities(), slots=slots, cores=2 * slots)
    ledger.do(msgspec.structs.replace(join_command("n"), boot_record=make_boot(abilities=machine)))
    ledger.do(c.RaiseFormat(format=NEWEST, by="n"))
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    # Two training jobs (on one slot each) and one match, all equally long.
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    for allowed, queued in ((share - 0.01, 0), (share + 0.01, 1)):
        settings = msgspec.structs.replace(PIPELINE, evaluation_share=allowed)
        assert len(plan_matches(ledger.state, settings)) == queued


def test_candidate_superseded_before_evaluation_is_undecided() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.publish(5)
    apply_all(ledger, schedule_evaluations(ledger.state, PIPELINE))
    second = ledger.publish(6)
    planned = schedule_evaluations(ledger.state, PIPELINE)
    assert [type(command) for command in planned] == [
        c.CancelWork,
        c.Reject,
        c.StartTest,
        c.AddWork,
    ]
    apply_all(ledger, planned)
    verdict = ledger.state.models.rows[first].verdict
    assert verdict is not None and verdict.decision == "undecided"
    assert verdict.reason == "superseded by generation 2 before evaluation"
    assert ledger.state.model_status(ledger.state.models.rows[first]) == "retired"
    assert {pair[0] for pair in opponents(planned)} == {second}
    assert schedule_evaluations(ledger.state, PIPELINE) == []


def test_started_baseline_evaluation_is_not_superseded() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.publish(5)
    apply_all(ledger, schedule_evaluations(ledger.state, PIPELINE))
    ledger.claim()
    ledger.publish(6)
    ledger.publish(7)
    planned = schedule_evaluations(ledger.state, PIPELINE)
    assert [command.model for command in planned if isinstance(command, c.Reject)] == [sha(6)]
    assert opponents(planned) == []
    apply_all(ledger, planned)
    assert schedule_evaluations(ledger.state, PIPELINE) == []
    assert ledger.state.models.rows[first].verdict is None


@pytest.mark.parametrize("how", ["fail", "cancel"])
def test_failed_or_cancelled_match_leaves_the_candidate_undecided(how: str) -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    once = msgspec.structs.replace(PIPELINE, max_attempts=1)
    apply_all(ledger, schedule_evaluations(ledger.state, once))
    claimed = ledger.claim()
    if how == "fail":
        ledger.do(c.FailWork(item=claimed.items[0], claim=claimed.claim, reason="no weights"))
    else:
        ledger.do(c.CancelWork(item=claimed.items[0], by="n"))
    assert schedule_evaluations(ledger.state, once) == []
    planned = decide_promotions(ledger.state, PROMOTION)
    assert [type(command) for command in planned] == [c.Reject]
    apply_all(ledger, planned)
    verdict = ledger.state.models.rows[model].verdict
    assert verdict is not None and HEURISTIC in verdict.reason
    assert ("no weights" in verdict.reason) == (how == "fail")
    assert schedule_evaluations(ledger.state, once) == []


def transfer_seed(ledger: Ledger, config: str) -> str:
    """Transfer a new hex8_2p model to another configuration and return the candidate's hash."""
    source = ledger.publish(5)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    item = ledger.add(TransferWork(source, CONFIG, "n"), config=config)
    outcome = TransferOutcome(sha(6), 1000, None)
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
    return sha(6)


@pytest.mark.parametrize(
    ("results", "played", "decision"),
    [
        ([STRONG], [HEURISTIC], "promoted"),
        ([EVEN, STRONG], [HEURISTIC, RANDOM], "promoted"),
        ([WEAK, EVEN], [HEURISTIC, RANDOM], "rejected"),
    ],
)
def test_transferred_model_plays_only_the_needed_baselines_without_waiting_for_budget(
    results: list[tuple[int, ...]], played: list[str], decision: str
) -> None:
    ledger = Ledger.bootstrap()
    seed = transfer_seed(ledger, "hexagonal_2p")
    settings = PipelineSettings(configs=("hexagonal_2p",), evaluation_share=0.0)
    for opponent, result in zip(played, results, strict=True):
        planned = schedule_evaluations(ledger.state, settings)
        assert opponents(planned) == [(seed, opponent)]
        apply_all(ledger, planned)
        play(ledger, *result)
    apply_all(ledger, decide_promotions(ledger.state, PROMOTION))
    verdict = ledger.state.models.rows[seed].verdict
    assert verdict is not None and verdict.decision == decision


def test_repetitive_win_against_the_heuristic_does_not_skip_the_random_baseline() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    apply_all(ledger, schedule_evaluations(ledger.state, PIPELINE))
    claimed, outcome = ledger.claim(), msgspec.structs.replace(match(*STRONG), distinct_games=3)
    ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [(model, RANDOM)]


@pytest.mark.parametrize(
    ("state_format", "config", "setting", "expected"),
    [
        (NEWEST, "hexagonal_4p", 32, 8),
        (NEWEST, "square19_2p", 200, 50),
        (NEWEST, "square19_2p", 16, 8),
        (NEWEST, "square19_2p", 2, 2),
        (NEWEST, "hex8_2p", 32, 32),
    ],
)
def test_large_board_matches_use_fewer_simulations(
    state_format: int, config: str, setting: int, expected: int
) -> None:
    state, settings = Ledger.bootstrap(state_format).state, PipelineSettings()
    settings = msgspec.structs.replace(settings, evaluation_simulations=setting)
    assert matches.choose_match_simulations(state, config, settings) == expected


def list_live_ranges(ledger: Ledger) -> list[tuple[int, int]]:
    """Return the unfinished matches as (first opening, opening count)."""
    works = [item.payload for item in ledger.state.work.live(CONFIG, "evaluation")]
    return [(w.first_opening or 0, w.openings) for w in works if isinstance(w, EvaluationWork)]


def test_stopped_baseline_match_resumes_before_the_verdict() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    queue_chunks(ledger)
    for openings, remainder in ((12, [(12, 8)]), (7, [(19, 1)]), (1, [])):
        assert decide_promotions(ledger.state, PROMOTION) == []
        play(ledger, 0, 0, openings)
        assert (queue_chunks(ledger), list_live_ranges(ledger)) == ([], remainder)
    played = ledger.state.models.rows[model].matches[HEURISTIC]
    assert (played.histogram, played.distinct_games, played.early) == (STRONG, 40, False)
    apply_all(ledger, decide_promotions(ledger.state, PROMOTION))
    assert verdicts(ledger) == ["promoted"]


def test_cancelled_remainder_leaves_the_candidate_undecided() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(5)
    queue_chunks(ledger)
    play(ledger, 0, 0, 15)
    ledger.do(c.CancelWork(item=next(ledger.state.work.pending()).id, by="n"))
    apply_all(ledger, decide_promotions(ledger.state, PROMOTION))
    assert verdicts(ledger) == ["undecided"]


def test_stopped_chunk_resumes_while_a_later_chunk_runs() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    for _ in range(2):
        queue_chunks(ledger)
        play(ledger, 4, 10, 6)
    assert queue_chunks(ledger) == [(40, 20), (60, 20)]
    play(ledger, 1, 2, 1)
    assert (queue_chunks(ledger), list_live_ranges(ledger)) == ([], [(44, 16), (60, 20)])
    play(ledger, 4, 8, 4)
    play(ledger, 4, 10, 6)
    assert queue_chunks(ledger)[0] == (80, 20)
    assert ledger.state.models.rows[sha(6)].matches[sha(5)].early


# Promotion and the self-play model


def test_verdict_waits_for_all_matches_and_records_its_reasons() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, RANDOM, *STRONG)
    assert decide_promotions(ledger.state, PROMOTION) == []
    ledger.record(model, HEURISTIC, *WEAK)
    (command,) = decide_promotions(ledger.state, PROMOTION)
    assert isinstance(command, c.Promote)
    assert command.verdict.against is None
    assert [check.name for check in command.verdict.checks][:1] == ["better than random"]
    assert "better than random: 100.0%" in command.verdict.reason
    ledger.do(command)
    assert decide_promotions(ledger.state, PROMOTION) == []


@pytest.mark.parametrize(
    ("against_champion", "decision"),
    [(STRONG, "promoted"), ((1_000, 2_000, 1_000), "rejected"), ((54, 6, 0), "rejected")],
)
def test_candidate_must_lead_the_champion(against_champion: tuple[int, ...], decision: str) -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    challenger = ledger.publish(6)
    ledger.record(challenger, RANDOM, *STRONG)
    ledger.record(challenger, HEURISTIC, *STRONG)
    assert decide_promotions(ledger.state, PROMOTION) == []
    ledger.record(challenger, champion, *against_champion)
    (command,) = decide_promotions(ledger.state, PROMOTION)
    assert isinstance(command, c.Promote | c.Reject)
    assert (command.verdict.decision, command.verdict.against) == (decision, champion)
    ledger.do(command)
    expected = challenger if decision == "promoted" else champion
    assert ledger.state.configs.rows[CONFIG].champion == expected


def test_regression_against_the_heuristic_blocks_promotion() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    challenger = ledger.publish(6)
    for opponent, result in ((RANDOM, STRONG), (HEURISTIC, WEAK), (champion, STRONG)):
        ledger.record(challenger, opponent, *result)
    (command,) = decide_promotions(ledger.state, PROMOTION)
    assert isinstance(command, c.Reject)
    assert "not worse than heuristic" in command.verdict.reason


def test_too_few_games_leave_the_candidate_undecided() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, RANDOM, *STRONG)
    ledger.record(model, HEURISTIC, *STRONG)
    (command,) = decide_promotions(ledger.state, PromotionSettings(minimum_games=80))
    assert isinstance(command, c.Reject) and command.verdict.decision == "undecided"
    assert "games against random: 40 (required: >= 80)" in command.verdict.reason


def select_selfplay_model(ledger: Ledger) -> str | None:
    for command in choose_selfplay_models(ledger.state):
        ledger.do(command)
    assert choose_selfplay_models(ledger.state) == []
    return ledger.state.configs.rows[CONFIG].generator


def test_unavailable_model_is_not_used_for_selfplay() -> None:
    ledger, unreachable = ledger_with_nodes("m"), frozenset({"n"})
    older, newest = ledger.publish(5), ledger.publish(6)
    ledger.do(c.ReportFiles(node="m", has=(older,)))
    assert select_selfplay_model(ledger) == newest
    (back,) = choose_selfplay_models(ledger.state, unreachable)
    assert isinstance(back, c.SetGenerator) and back.model == older
    assert choose_selfplay_models(ledger.state, unreachable | {"m"}) == []


def test_selfplay_uses_the_newest_model_that_is_not_significantly_worse() -> None:
    ledger = Ledger.bootstrap()
    assert select_selfplay_model(ledger) is None
    first = ledger.publish(5)
    assert select_selfplay_model(ledger) == first
    win_promotion(ledger, first)
    second = ledger.publish(6)
    assert select_selfplay_model(ledger) == second
    ledger.record(second, first, *EVEN)
    assert select_selfplay_model(ledger) == second
    third = ledger.publish(7)
    assert select_selfplay_model(ledger) == third
    ledger.record(third, first, *WEAK)
    assert select_selfplay_model(ledger) == second


def test_selfplay_falls_back_to_the_champion() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    for number in (6, 7):
        ledger.record(ledger.publish(number), champion, *WEAK)
    assert select_selfplay_model(ledger) == champion


def test_candidate_worse_than_random_is_not_used_for_selfplay() -> None:
    ledger = Ledger.bootstrap()
    ledger.record(ledger.publish(5), RANDOM, *WEAK)
    assert select_selfplay_model(ledger) is None
    second = ledger.publish(6)
    assert select_selfplay_model(ledger) == second
