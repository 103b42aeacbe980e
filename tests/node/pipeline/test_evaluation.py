"""Who is measured, promoted, or plays: a state goes in, exactly these commands come out."""

import msgspec
import pytest
from cluster_support import (
    CONFIG,
    Ledger,
    join_command,
    ledger_with_replica_tracking,
    make_abilities,
    make_boot,
    match,
    sha,
    win_promotion,
)
from msgspec import UNSET

from ringrift.node.pipeline import evaluation
from ringrift.node.pipeline import evaluation as promotion
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.results import Done
from ringrift.node.state.work import EvaluationWork
from ringrift.train.stats.promotion import HEURISTIC, RANDOM, promotion_test

PIPELINE = PipelineSettings(fit_first_rows=320, evaluation_share=1.0)
JUDGE = PromotionSettings()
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


def test_a_candidate_meets_the_champion_and_then_unless_it_lost_the_baselines() -> None:
    ledger = Ledger.bootstrap()
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) == []
    first = ledger.publish(5)
    wanted = evaluation.schedule_evaluations(ledger.state, PIPELINE)
    assert opponents(wanted) == [(first, RANDOM), (first, HEURISTIC)]
    apply_all(ledger, wanted)
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) == []
    win_promotion(ledger, first)
    second = ledger.publish(6)
    assert opponents(evaluation.schedule_evaluations(ledger.state, PIPELINE)) == [(second, first)]
    ledger.record(second, first, *STRONG)
    assert opponents(evaluation.schedule_evaluations(ledger.state, PIPELINE)) == [
        (second, RANDOM),
        (second, HEURISTIC),
    ]
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) == []


def test_while_a_node_knows_no_pieces_the_champion_is_met_in_one_match_until_a_test_ends() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    (fixed, _) = evaluation.schedule_evaluations(ledger.state, PIPELINE)
    win_promotion(ledger, champion)
    errors: list[float] = []
    for number in (6, 7):
        ledger.publish(number)
        (wanted,) = evaluation.schedule_evaluations(ledger.state, PIPELINE)
        assert isinstance(wanted, c.AddWork) and isinstance(wanted.payload, EvaluationWork)
        assert (wanted.payload.openings, wanted.payload.first_opening) == (500, UNSET)
        # A test may need more openings than a match of fixed length, and has more time for them.
        assert isinstance(fixed, c.AddWork) and wanted.timeout_s == 4 * fixed.timeout_s
        assert wanted.payload.error is not None
        errors.append(wanted.payload.error)
        ledger.record(sha(number), champion, *WEAK)
        apply_all(ledger, promotion.decide_promotions(ledger.state, JUDGE))
        assert verdicts(ledger)[-1] == "rejected"
    assert errors[1] < errors[0]


def pieces(ledger: Ledger, settings: PipelineSettings = PIPELINE) -> list[tuple[int, int]]:
    """The pieces that are queued now, as (first opening, openings)."""
    wanted = evaluation.schedule_evaluations(ledger.state, settings)
    apply_all(ledger, wanted)
    payloads = [w.payload for w in wanted if isinstance(w, c.AddWork)]
    works = [payload for payload in payloads if isinstance(payload, EvaluationWork)]
    return [(w.first_opening, w.openings) for w in works if w.first_opening is not UNSET]


def play(ledger: Ledger, *histogram: int, node: str = "n") -> None:
    """Have a node claim one piece and complete it."""
    claimed = ledger.claim(node=node)
    outcome = match(*histogram)
    done = c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome)
    assert isinstance(ledger.do(done), Done)


def verdicts(ledger: Ledger) -> list[str]:
    decided = [model.verdict for model in ledger.state.models.for_config(CONFIG)]
    return [verdict.decision for verdict in decided if verdict is not None]


def challenged() -> Ledger:
    """A champion, and a candidate that is to meet it in pieces."""
    ledger = Ledger.bootstrap(state_format=2)
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    return ledger


def test_the_champion_is_met_piece_by_piece_until_the_test_ends() -> None:
    ledger = challenged()
    for first in (0, 20, 40):
        assert pieces(ledger) == [(first, 20)]
        assert (pieces(ledger), promotion.decide_promotions(ledger.state, JUDGE)) == ([], [])
        play(ledger, 4, 10, 6)
    assert ledger.state.models.rows[sha(6)].matches[sha(5)].histogram == (12, 30, 18)
    assert pieces(ledger) == [(60, 20)]
    play(ledger, *WEAK)
    apply_all(ledger, promotion.decide_promotions(ledger.state, JUDGE))
    assert verdicts(ledger) == ["promoted", "rejected"]
    assert pieces(ledger) == []


@pytest.mark.parametrize(("config", "most"), [("hex8_2p", 500), ("hex8_3p", 332), ("hex8_4p", 248)])
@pytest.mark.parametrize("openings", [20, 25, 130, 1000])
def test_pieces_end_at_looks_and_the_last_one_at_the_last_look(
    config: str, most: int, openings: int
) -> None:
    test, seats, end = promotion_test(1), int(config[-2]), 0
    while end < most:
        begin, end = end, test.chunk_end(end, openings, seats)
        assert end - begin >= min(openings, most) and (end == most or end % 4 == 0)
    assert end == max(most, openings)


def test_nodes_share_a_match_and_it_is_looked_at_when_all_have_played() -> None:
    ledger = challenged()
    for node in ("m", "o"):
        ledger.do(msgspec.structs.replace(join_command(node), life=make_boot(supports=2)))
    for _ in range(2):
        assert len(pieces(ledger)) == 1
        play(ledger, 4, 10, 6)
    # No more than were played before.
    assert pieces(ledger) == [(40, 20), (60, 20)]
    play(ledger, *STRONG, node="m")
    assert (pieces(ledger), promotion.decide_promotions(ledger.state, JUDGE)) == ([], [])
    play(ledger, 4, 10, 6, node="o")
    assert opponents(evaluation.schedule_evaluations(ledger.state, PIPELINE)) == [
        (sha(6), RANDOM),
        (sha(6), HEURISTIC),
    ]


def test_a_candidate_whose_games_speak_for_it_is_not_overtaken() -> None:
    ledger = challenged()
    pieces(ledger)
    play(ledger, 2, 10, 8)
    ledger.publish(7)
    assert pieces(ledger) == [(20, 20)]
    play(ledger, *WEAK)
    apply_all(ledger, promotion.decide_promotions(ledger.state, JUDGE))
    assert verdicts(ledger) == ["promoted", "rejected"]


def test_between_two_pieces_a_newer_candidate_overtakes_one_that_does_not_do_well() -> None:
    ledger = challenged()
    pieces(ledger)
    play(ledger, *EVEN)
    ledger.publish(7)
    assert (pieces(ledger), verdicts(ledger)) == ([(0, 20)], ["promoted", "undecided"])
    verdict = ledger.state.models.rows[sha(6)].verdict
    assert verdict is not None and "its games did not speak for it" in verdict.reason


def test_after_two_that_were_overtaken_a_candidate_is_tested_to_its_end() -> None:
    ledger = challenged()
    for number in (7, 8, 9):
        pieces(ledger)
        play(ledger, *EVEN)
        ledger.publish(number)
    assert verdicts(ledger) == ["promoted", "undecided", "undecided"]
    while ledger.state.models.rows[sha(8)].verdict is None:
        assert pieces(ledger) != []
        play(ledger, *EVEN)
        apply_all(ledger, promotion.decide_promotions(ledger.state, JUDGE))
    assert verdicts(ledger)[3:] == ["rejected"]
    # From there on candidates may be overtaken again.
    pieces(ledger)
    play(ledger, *EVEN)
    ledger.publish(10)
    assert pieces(ledger) == [(0, 20)]
    assert verdicts(ledger)[4:] == ["undecided"]


def test_a_candidate_waits_while_matches_have_had_their_share_of_the_time() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(5)
    win_promotion(ledger, sha(5))
    ledger.publish(6)
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) != []
    thrifty = msgspec.structs.replace(PIPELINE, evaluation_share=0.0)
    assert evaluation.schedule_evaluations(ledger.state, thrifty) == []


def test_a_match_that_would_be_late_begins_although_matches_had_their_share() -> None:
    ledger = Ledger.bootstrap()
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    thrifty = msgspec.structs.replace(PIPELINE, evaluation_share=0.0)
    for waited_s, queued in ((1_700, 0), (1_800, 1)):  # of the hour after which it is late
        ledger.clock_offset_ms = 1000 * waited_s
        ledger.register(waited_s)
        assert len(evaluation.schedule_evaluations(ledger.state, thrifty)) == queued
    # One that was never played is no match: the next begins as soon.
    apply_all(ledger, evaluation.schedule_evaluations(ledger.state, thrifty))
    ledger.publish(7)
    apply_all(ledger, evaluation.schedule_evaluations(ledger.state, thrifty))
    assert len(ledger.state.work.live(CONFIG, "evaluation")) == 1


@pytest.mark.parametrize(("slots", "share"), [(4, 2 / 4), (32, 4 / 36)])
def test_work_counts_for_as_many_cores_as_it_had(slots: int, share: float) -> None:
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    machine = msgspec.structs.replace(make_abilities(), slots=slots, cores=2 * slots)
    ledger.do(msgspec.structs.replace(join_command("n"), life=make_boot(abilities=machine)))
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    # Two fits, on one slot or a quarter of 32, and two matches, all equally long.
    win_promotion(ledger, ledger.publish(5))
    ledger.publish(6)
    for allowed, queued in ((share - 0.01, 0), (share + 0.01, 1)):
        settings = msgspec.structs.replace(PIPELINE, evaluation_share=allowed)
        assert len(evaluation.schedule_evaluations(ledger.state, settings)) == queued


def test_a_candidate_overtaken_before_it_was_begun_is_left_undecided() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.publish(5)
    apply_all(ledger, evaluation.schedule_evaluations(ledger.state, PIPELINE))
    second = ledger.publish(6)
    wanted = evaluation.schedule_evaluations(ledger.state, PIPELINE)
    assert [type(command) for command in wanted] == [
        c.CancelWork, c.CancelWork, c.Reject, c.AddWork, c.AddWork,
    ]  # fmt: skip
    apply_all(ledger, wanted)
    verdict = ledger.state.models.rows[first].verdict
    assert verdict is not None and verdict.decision == "undecided"
    assert verdict.reason == "generation 2 came before it was measured"
    assert ledger.state.model_status(ledger.state.models.rows[first]) == "retired"
    assert {pair[0] for pair in opponents(wanted)} == {second}
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) == []


def test_a_candidate_whose_measurement_has_begun_is_measured_to_its_end() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.publish(5)
    apply_all(ledger, evaluation.schedule_evaluations(ledger.state, PIPELINE))
    ledger.claim()
    ledger.publish(6)
    ledger.publish(7)
    wanted = evaluation.schedule_evaluations(ledger.state, PIPELINE)
    assert [command.model for command in wanted if isinstance(command, c.Reject)] == [sha(6)]
    assert opponents(wanted) == []
    apply_all(ledger, wanted)
    assert evaluation.schedule_evaluations(ledger.state, PIPELINE) == []
    assert ledger.state.models.rows[first].verdict is None


@pytest.mark.parametrize("how", ["fail", "cancel"])
def test_a_match_that_cannot_be_had_leaves_the_candidate_undecided(how: str) -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    once = msgspec.structs.replace(PIPELINE, max_attempts=1)
    apply_all(ledger, evaluation.schedule_evaluations(ledger.state, once))
    claimed = ledger.claim()
    if how == "fail":
        ledger.do(c.FailWork(item=claimed.items[0], claim=claimed.claim, reason="no weights"))
    else:
        ledger.do(c.CancelWork(item=claimed.items[0], by="n"))
    wanted = evaluation.schedule_evaluations(ledger.state, once)
    assert [type(command) for command in wanted] == [c.CancelWork, c.Reject]
    apply_all(ledger, wanted)
    verdict = ledger.state.models.rows[model].verdict
    assert verdict is not None and "random-1" in verdict.reason
    assert ("no weights" in verdict.reason) == (how == "fail")
    assert evaluation.schedule_evaluations(ledger.state, once) == []


# Promotion and generator


def test_a_decision_waits_for_the_last_match_and_carries_its_reasons() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, RANDOM, *STRONG)
    assert promotion.decide_promotions(ledger.state, JUDGE) == []
    ledger.record(model, HEURISTIC, *WEAK)
    (command,) = promotion.decide_promotions(ledger.state, JUDGE)
    assert isinstance(command, c.Promote)
    assert command.verdict.against is None
    assert [check.name for check in command.verdict.checks][:1] == ["better than random"]
    assert "better than random: 100.0%" in command.verdict.reason
    ledger.do(command)
    assert promotion.decide_promotions(ledger.state, JUDGE) == []


@pytest.mark.parametrize(
    ("against_champion", "decision"),
    [(STRONG, "promoted"), ((125, 250, 125), "rejected"), (WEAK, "rejected")],
)
def test_a_challenger_must_be_shown_better_than_the_champion(
    against_champion: tuple[int, ...], decision: str
) -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    challenger = ledger.publish(6)
    ledger.record(challenger, RANDOM, *STRONG)
    ledger.record(challenger, HEURISTIC, *STRONG)
    assert promotion.decide_promotions(ledger.state, JUDGE) == []
    ledger.record(challenger, champion, *against_champion)
    (command,) = promotion.decide_promotions(ledger.state, JUDGE)
    assert isinstance(command, c.Promote | c.Reject)
    assert (command.verdict.decision, command.verdict.against) == (decision, champion)
    ledger.do(command)
    crown = challenger if decision == "promoted" else champion
    assert ledger.state.configs.rows[CONFIG].champion == crown


def test_a_chain_of_promotions_may_not_drift_away_from_the_heuristic() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    challenger = ledger.publish(6)
    for opponent, result in ((RANDOM, STRONG), (HEURISTIC, WEAK), (champion, STRONG)):
        ledger.record(challenger, opponent, *result)
    (command,) = promotion.decide_promotions(ledger.state, JUDGE)
    assert isinstance(command, c.Reject)
    assert "not worse than heuristic" in command.verdict.reason


def test_matches_too_short_to_tell_leave_a_candidate_undecided() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, RANDOM, 0, 0, 5)
    ledger.record(model, HEURISTIC, 0, 0, 5)
    (command,) = promotion.decide_promotions(ledger.state, JUDGE)
    assert isinstance(command, c.Reject) and command.verdict.decision == "undecided"
    assert "games against random: 10, >= 40 asked" in command.verdict.reason


def generator(ledger: Ledger) -> str | None:
    for command in promotion.choose_selfplay_models(ledger.state):
        ledger.do(command)
    assert promotion.choose_selfplay_models(ledger.state) == []
    return ledger.state.configs.rows[CONFIG].generator


def test_a_network_that_nobody_reachable_has_plays_nothing() -> None:
    ledger, away = ledger_with_replica_tracking("m"), frozenset({"n"})
    older, newest = ledger.publish(5), ledger.publish(6)
    ledger.do(c.ReportFiles(node="m", has=(older,)))
    assert generator(ledger) == newest
    (back,) = promotion.choose_selfplay_models(ledger.state, away)
    assert isinstance(back, c.SetGenerator) and back.model == older
    assert promotion.choose_selfplay_models(ledger.state, away | {"m"}) == []


def test_the_generator_is_the_newest_candidate_not_shown_worse() -> None:
    ledger = Ledger.bootstrap()
    assert generator(ledger) is None
    first = ledger.publish(5)
    assert generator(ledger) == first
    win_promotion(ledger, first)
    second = ledger.publish(6)
    assert generator(ledger) == second
    ledger.record(second, first, *EVEN)
    assert generator(ledger) == second
    third = ledger.publish(7)
    assert generator(ledger) == third
    ledger.record(third, first, *WEAK)
    assert generator(ledger) == second


def test_selfplay_falls_back_to_the_champion_when_all_since_are_shown_worse() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    for number in (6, 7):
        ledger.record(ledger.publish(number), champion, *WEAK)
    assert generator(ledger) == champion


def test_before_a_champion_a_candidate_worse_than_random_does_not_play() -> None:
    ledger = Ledger.bootstrap()
    ledger.record(ledger.publish(5), RANDOM, *WEAK)
    assert generator(ledger) is None
    second = ledger.publish(6)
    assert generator(ledger) == second
