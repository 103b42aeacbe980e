"""Rating matches, and the accuracy of ratings in the simulated pipeline."""

import statistics

import pytest
from msgspec.structs import replace

from benchmarks.experiments.ratings import (
    SPARE_S,
    Run,
    Scenario,
    measure_accuracy,
)
from ringrift.cluster.pipeline.evaluation import opponents, tournament
from ringrift.cluster.pipeline.evaluation.budget import RATING_FRACTION, measure_core_time
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.files import FORMER_CHAMPIONS, RATING_OPPONENTS
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS, NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Queued, Refused
from ringrift.cluster.state.work import Needs
from ringrift.node.api.manual_work import build_manual_work
from ringrift.node.api.references import read_builtin_model
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.ladder import find_nearest_anchor, load_ladder
from ringrift.stats.promotion import HEURISTIC
from ringrift.train.base.context import JobContext
from ringrift.train.games.evaluation import run_evaluation
from ringrift.wire.actions import AddEvaluation
from ringrift.wire.job import EvaluationJob, Weights
from ringrift.wire.presets import LARGE_MODEL_BYTES
from ringrift.wire.views import ModelView
from tests.support.cluster.pipeline.evaluation import (
    is_within_budget,
    plan_matches,
    schedule_evaluations,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    match,
    sha,
    training,
    win_promotion,
)

SETTINGS = PipelineSettings()


def ledger_with_champions(
    count: int = 2, selfplay_s: float = 10_000, state_format: int = NEWEST
) -> Ledger:
    """Create a ledger whose champions are numbered from 10."""
    ledger = Ledger.bootstrap(state_format)
    item, claim = ledger.add(), ledger.claim().claim
    ledger.finish_selfplay(item, claim, selfplay_s)
    for number in range(10, 10 + count):
        win_promotion(ledger, ledger.publish(number))
    return ledger


def schedule(ledger: Ledger, settings: PipelineSettings = SETTINGS) -> list[c.Command]:
    """Run the controller, apply its commands and return them."""
    view = build_models_view(snapshot_registry(ledger.state, {}), 0)
    now_ms = 1000 + ledger.clock_offset_ms + len(ledger.entries)
    commands = tournament.schedule_rating_matches(ledger.state, settings, view, now_ms)
    for command in commands:
        assert not isinstance(ledger.do(command), Refused)
    return commands


def play(ledger: Ledger, seconds: float = 9.0) -> None:
    """Complete the next match with an even score."""
    claimed = ledger.claim()
    openings = ledger.state.work.rows[claimed.items[0]].payload.openings
    ledger.clock_offset_ms += int(1000 * seconds)
    outcome = replace(match(0, openings, 0), seconds=seconds)
    ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))


def get_view(ledger: Ledger, number: int) -> ModelView:
    models = build_models_view(snapshot_registry(ledger.state, {}), 0).models
    return next(model for model in models if model.sha256 == sha(number))


def test_rating_matches_stop_when_ratings_are_precise() -> None:
    ledger = ledger_with_champions(selfplay_s=1_000_000)
    # A rating includes the calibration error of its anchor, so the target must exceed that.
    settings = replace(SETTINGS, rating_precision=50.0)
    before, played = get_view(ledger, 11), 0
    while schedule(ledger, settings):
        play(ledger)
        played += 1
        assert played < 20
    after = get_view(ledger, 11)
    assert after.rating.standard_error <= settings.rating_precision < before.rating.standard_error
    assert (after.matches, after.verdict) == (before.matches, before.verdict)
    assert after.rating_matches and not any(each.early for each in after.rating_matches)
    assert schedule(ledger, replace(settings, rating_precision=30.0))


def test_rating_matches_stop_if_the_precision_is_unreachable() -> None:
    ledger = ledger_with_champions(selfplay_s=1_000_000)
    settings = replace(SETTINGS, rating_precision=1.0)
    for _ in range(20):
        if not schedule(ledger, settings):
            break
        play(ledger)
    assert schedule(ledger, settings) == []


def test_lost_attempts_earn_budget():
    ledger = ledger_with_champions(selfplay_s=2_000)
    before_s = measure_core_time(ledger.state, CONFIG).total_s
    (item,) = ledger.state.work.select("completed", "selfplay", CONFIG)
    ledger.state.work.times.remove(item)
    ledger.state.work.times.add(replace(item, attempts=2))
    assert measure_core_time(ledger.state, CONFIG).total_s == pytest.approx(2 * before_s, rel=0.05)


def test_requested_matches_do_not_use_up_the_budget():
    ledger = ledger_with_champions(selfplay_s=2_000)
    candidate = ledger.state.models.rows[ledger.publish(20)]
    champion = ledger.state.models.rows[sha(11)]
    ledger.do(
        tournament.build_rating_match(ledger.state, champion, HEURISTIC, 20, SETTINGS, "manual")
    )
    play(ledger, seconds=1_000)
    assert is_within_budget(ledger.state, candidate, SETTINGS)


def test_rating_matches_have_their_own_budget() -> None:
    ledger = ledger_with_champions(selfplay_s=2_000)
    ledger.publish(20)
    while schedule(ledger):
        play(ledger)
    spent = measure_core_time(ledger.state, CONFIG)
    assert 0 < spent.rating_s <= SETTINGS.evaluation_share * RATING_FRACTION * spent.total_s
    assert schedule_evaluations(ledger.state, SETTINGS) != []
    tight = replace(SETTINGS, evaluation_share=0.5 * spent.rating_s / spent.total_s)
    assert schedule_evaluations(ledger.state, tight) != []


def test_slow_games_shorten_the_match() -> None:
    ledger = ledger_with_champions(selfplay_s=30_000)
    schedule(ledger)
    play(ledger, seconds=200)
    (planned,) = schedule(ledger)
    assert planned.payload.openings == 6


@pytest.mark.parametrize("reason", ["disabled", "no budget", "paused"])
def test_no_rating_match_is_queued(reason: str) -> None:
    ledger = ledger_with_champions()
    changes = {"disabled": {"rating_precision": 0.0}, "no budget": {"evaluation_share": 0.001}}
    if reason == "paused":
        ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert schedule(ledger, replace(SETTINGS, **changes.get(reason, {}))) == []


def test_rating_match_runs_beside_a_test_and_despite_waiting_work() -> None:
    ledger = ledger_with_champions()
    ledger.publish(20)
    ledger.add(training((sha(1),)), needs=Needs(gpu=True))
    (rating,) = schedule(ledger)
    (test,) = plan_matches(ledger.state, SETTINGS)
    ledger.do(test)
    claimed = [ledger.state.work.rows[ledger.claim().items[0]].payload for _ in range(2)]
    assert claimed == [test.payload, rating.payload]
    ledger.clock_offset_ms += 60_000
    assert schedule(ledger) == []


def test_cancelled_rating_match_is_not_repeated_immediately() -> None:
    ledger = ledger_with_champions()
    schedule(ledger)
    ledger.do(c.CancelWork(item=ledger.claim().items[0], by="n"))
    assert schedule(ledger) == []
    ledger.clock_offset_ms += tournament.BACKOFF_MS["cancelled"]
    assert schedule(ledger) != []


def test_superseded_model_stays_unrated() -> None:
    ledger = ledger_with_champions(1)
    verdict = Verdict("undecided", sha(10), (), "superseded")
    ledger.do(c.Reject(config=CONFIG, model=ledger.publish(20), verdict=verdict))
    while schedule(ledger):
        play(ledger)
    assert get_view(ledger, 20).rating.elo is None


def test_new_champion_first_plays_the_nearest_anchor_and_moves_towards_it() -> None:
    ledger = ledger_with_champions(3)
    before = get_view(ledger, 12).rating
    anchor = find_nearest_anchor(CONFIG, before.elo)
    (planned,) = schedule(ledger, replace(SETTINGS, rating_precision=1000.0))
    assert (planned.payload.candidate, planned.payload.opponent) == (sha(12), anchor)
    assert anchor != HEURISTIC
    play(ledger)
    view = build_models_view(snapshot_registry(ledger.state, {}), 0)
    calibrated = load_ladder(CONFIG)[anchor]
    assert view.baselines[CONFIG][anchor].elo == calibrated.elo
    after = get_view(ledger, 12).rating
    assert abs(after.elo - calibrated.elo) < abs(before.elo - calibrated.elo)
    assert calibrated.standard_error < after.standard_error < before.standard_error


@pytest.mark.parametrize(
    ("state_format", "kept"),
    [
        (NEWEST, RATING_OPPONENTS),
        pytest.param(LOOKAHEAD_MODELS, FORMER_CHAMPIONS, marks=pytest.mark.compatibility),
    ],
)
def test_files_of_recent_champions_are_kept(state_format: int, kept: int) -> None:
    ledger = ledger_with_champions(12, state_format=state_format)
    assert ledger.state.available_models(frozenset()) == {sha(21 - n) for n in range(kept + 1)}


def test_operator_can_repeat_a_match_on_new_openings() -> None:
    ledger = ledger_with_champions()
    for opponent in (sha(10), HEURISTIC):
        request = AddEvaluation(config=CONFIG, opponent=opponent)
        for first_opening in (0, 20):
            command = build_manual_work(ledger.state, request, SETTINGS, frozenset(), "n")
            work = command.payload
            assert (work.rating, work.first_opening) == ("manual", first_opening)
            assert isinstance(ledger.do(command), Queued)
            assert isinstance(ledger.do(command), Refused)
            play(ledger)
    champion = get_view(ledger, 11)
    assert [each.openings for each in champion.matches] == [20, 20]
    assert [each.openings for each in champion.rating_matches] == [40, 40]


@pytest.mark.parametrize("players", [2, 4])
@pytest.mark.slow
def test_intervals_cover_the_true_ratings_after_30_promotions(players: int) -> None:
    """A slice of `benchmarks/experiments/ratings.py`."""
    runs = [Run(Scenario(players, "large"), seed).run() for seed in range(4)]
    results = [measure_accuracy(run) for run in runs]
    for run, result in zip(runs, results, strict=True):
        # These champions are thousands of Elo above the anchors, so the margin grows with the gain.
        gain = run.elos[run.champion] - run.scenario.first_elo
        assert abs(result.error) <= result.margin < gain / 4
    assert statistics.fmean(result.covered for result in results) >= 0.9


@pytest.mark.extended
def test_spare_time_narrows_the_champions_interval() -> None:
    busy = Run(Scenario(2, "large", selfplay_s=200), 0).run(10)
    spare = Run(Scenario(2, "large", SPARE_S), 0).run(10)
    margins = [measure_accuracy(run).margin for run in (busy, spare)]
    assert margins[1] < 0.8 * margins[0] and spare.measure_rating_share() <= 0.05


def test_untested_models_are_rated_at_steps_of_games() -> None:
    ledger = ledger_with_champions(1, selfplay_s=1_000_000)
    rated = []
    for games in range(1000, 1800, 100):
        model = ledger.publish(games, games)
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=Verdict("undecided", None, (), "")))
        while schedule(ledger):
            play(ledger)
        if get_view(ledger, games).smoothed is not None:
            rated.append(games)
    assert rated == [1000, 1200, 1400, 1600]


def test_each_configuration_gets_its_own_rating_match() -> None:
    ledger = ledger_with_champions(4, selfplay_s=1_000_000)
    other = "square8_2p"
    ledger.do(c.SetConfigMode(config=other, mode="active", by="n"))
    item, claim = ledger.add(config=other), ledger.claim().claim
    ledger.finish_selfplay(item, claim, 500_000)
    model = ledger.publish(99, config=other)
    ledger.do(c.SetChampion(config=other, model=model, reason="test", by="n"))
    turns = []
    for _ in range(4):
        turns += [it.config for it in schedule(ledger, replace(SETTINGS, configs=(CONFIG, other)))]
    assert turns == [CONFIG, other]


@pytest.mark.extended
def test_builtin_opponent_needs_no_import() -> None:
    ledger = ledger_with_champions()
    request = AddEvaluation(config=CONFIG, opponent="builtin")
    command = build_manual_work(ledger.state, request, SETTINGS, frozenset(), "n")
    assert isinstance(ledger.do(command), Queued)
    file = read_builtin_model(CONFIG)
    assert file.sha256 not in ledger.state.models.rows
    weights = Weights(file.sha256, str(file.path))
    context = JobContext(lambda: 0.0, lambda _: None, lambda: False)

    def play_against(opponent):
        job = EvaluationJob(
            config=CONFIG,
            run_id="1" * 32,
            candidate=weights,
            opponent=opponent,
            openings=2,
            simulations=4,
        )
        return run_evaluation(job, context).result

    result = play_against(command.payload.opponent)
    assert result.opponent == command.payload.opponent
    assert result.finals == play_against(weights).finals
    with pytest.raises(ValueError, match="same release"):
        play_against("builtin-000000000000")


def test_weak_champion_plays_no_match_that_ratings_would_omit() -> None:
    ledger = ledger_with_champions(1)
    champion = ledger.state.models.rows[sha(10)]
    ledger.do(
        tournament.build_rating_match(ledger.state, champion, "anchor-2", 20, SETTINGS, "manual")
    )
    claimed = ledger.claim()
    ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(14, 6, 0)))
    assert find_nearest_anchor(CONFIG, get_view(ledger, 10).rating.elo) == HEURISTIC
    assert [it.payload.opponent for it in schedule(ledger)] == ["anchor-2"]


def test_mature_run_anchors_its_oldest_champion_however_precise_it_seems() -> None:
    ledger = ledger_with_champions(3, selfplay_s=1_000_000)
    oldest = ledger.state.models.rows[sha(10)]
    ledger.do(tournament.build_rating_match(ledger.state, oldest, sha(11), 20, SETTINGS, "manual"))
    play(ledger)
    played = []
    while commands := schedule(
        ledger, replace(SETTINGS, deep_search_samples=1, rating_precision=1000.0)
    ):
        played += [(it.payload.candidate, it.payload.has_model_opponent) for it in commands]
        play(ledger)
    assert (sha(10), False) in played


@pytest.mark.parametrize("is_large", [False, True])
def test_old_champion_is_playable_unless_it_may_have_been_thinned(is_large: bool) -> None:
    state = ledger_with_champions(12).state
    first = state.models.rows[sha(10)]
    assert sha(10) not in state.available_models(frozenset())
    if is_large:
        outcome = replace(first.training, bytes=LARGE_MODEL_BYTES)
        state.models.rows[sha(10)] = replace(first, training=outcome)
    view = build_models_view(snapshot_registry(state, {}), 0)
    playable = opponents.list_playable_champions(state, view, CONFIG, frozenset())
    assert (playable[0].sha256 == sha(10)) != is_large
    assert opponents.list_playable_champions(state, view, CONFIG, set(first.holders)) == []
