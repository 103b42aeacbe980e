"""The opponents of a mature model's rating matches."""

from msgspec.structs import replace

from benchmarks.experiments.curves import CurveRun
from ringrift.cluster.pipeline.evaluation import opponents
from ringrift.cluster.state.work import RATING_PREFIX, EvaluationOutcome, Item, ServedOutcome
from tests.support.cluster.pipeline.evaluation import schedule_evaluations


class DeepRun(CurveRun):
    """A mature run whose gains show only with the served search, which the anchors do not play."""

    def __init__(self, per_doubling: float, seed: int = 0, *, is_mature: bool = True) -> None:
        super().__init__(lambda doublings: 1850 + per_doubling * doublings, seed)
        self.settings = replace(self.settings, deep_search_samples=int(is_mature))

    def play_next_match(self) -> bool:
        # As in a cluster, the longest pause starts a test that the budget does not cover yet.
        now_ms = self.ledger.entries[-1].at_ms
        self._apply(schedule_evaluations(self.state, self.settings, now_ms=now_ms))
        return super().play_next_match()

    def play_item(self, item: Item) -> EvaluationOutcome:
        work = item.payload
        if work.has_model_opponent:
            return super().play_item(item)
        served, self.elos[work.candidate] = self.elos[work.candidate], 1850
        outcome = super().play_item(item)
        self.elos[work.candidate] = served
        return outcome

    def train_models(self, count: int, games: int = 1_000) -> DeepRun:
        for _ in range(count):
            self.advance(games)
        return self

    def list_rating_opponents(self, generation: int) -> list[str]:
        (model,) = (m for m in self.state.models.rows.values() if m.generation == generation)
        keys = (key for key in model.matches if key.startswith(RATING_PREFIX))
        return [key.removeprefix(RATING_PREFIX) for key in keys]


def test_curve_shows_a_gain_that_the_anchors_cannot_see() -> None:
    run = DeepRun(60).train_models(13)
    gain = run.view().trends[run.config].latest.gain
    assert gain.elo > gain.margin
    assert abs(gain.elo - 120) < 60


def test_only_a_mature_run_replaces_the_anchors() -> None:
    for is_mature in (False, True):
        run = DeepRun(60, is_mature=is_mature).train_models(6)
        first = run.state.models.for_config(run.config)[0]
        later = [name for n in range(2, 7) for name in run.list_rating_opponents(n)]
        assert any(name.startswith("anchor") for name in later) != is_mature
    assert first.sha256 in later


def test_rating_match_between_models_is_stored_as_served() -> None:
    run = DeepRun(60).train_models(4)
    stored = {
        (len(key) > 64, isinstance(outcome, ServedOutcome))
        for model in run.state.models.rows.values()
        for key, outcome in model.matches.items()
        if key.startswith(RATING_PREFIX)
    }
    assert stored == {(False, False), (True, True)}


def test_oldest_earlier_champion_in_range_is_chosen() -> None:
    run = DeepRun(0).train_models(1)
    (view,) = run.view().models
    champions = [
        replace(view, sha256=str(n), generation=n, rating=replace(view.rating, elo=elo))
        for n, elo in enumerate([None, 1500, 1650, 1700, 1900])
    ]
    assert opponents.choose_champion(champions, 9, 1690).name == "1"
    assert opponents.choose_champion(champions, 9, 1800).name == "2"
    assert opponents.choose_champion(champions, 4, 1950) is None
    assert opponents.choose_champion(champions, 9, None) is None
