"""Views of a game configuration's training status."""

from math import ceil
from typing import Literal

from ringrift.wire.views.base import View
from ringrift.wire.views.learning import ShareView
from ringrift.wire.views.models import RatingView, TrendView

ConfigMode = Literal["active", "paused"]
Bottleneck = Literal["self-play", "training", "evaluation"]
LearningVerdict = Literal["improving", "no_gain", "worse", "not_training", "too_little_data"]


class StageAgeView(View, frozen=True):
    """How recently a pipeline stage completed work for one game configuration.

    Attributes:
        name: The stage's name.
        age_s: Seconds since it last completed, or None if it never has.
        limit_s: The age beyond which it counts as stalled.
        busy: Whether it is running.
        uptime_s: The longest uptime of a current node. A stall requires this to exceed `limit_s`
            too.
    """

    name: str
    age_s: float | None
    limit_s: float
    busy: bool
    uptime_s: float | None = None


class OutlierView(View, frozen=True):
    """A node whose recent games clearly differ from its peers' games with the same models.

    Attributes:
        node: The node's ID.
        metric: The statistic that differs.
        games: The number of its games that were compared.
        value: Their mean.
        peers_value: The median of its peers' means.
    """

    node: str
    metric: str
    games: int
    value: float
    peers_value: float


class GameStatsView(View, frozen=True):
    """How a game configuration's most recent self-play games ended.

    Attributes:
        games: The number of games that are summarized.
        seat_wins: Wins by seat, in the games that began at the standard start without a baseline.
        mean_moves: The mean number of moves without forced passes, or None if unknown.
        victories: Games by victory type.
        dominant_seat: The index of a seat that won at least 90% of a full window's games from the
            standard start. That start can favor one seat, so this is not a fault.
        outliers: The nodes whose games clearly differ from their peers'.
    """

    games: int
    seat_wins: tuple[int, ...]
    mean_moves: float | None
    victories: dict[str, int]
    dominant_seat: int | None = None
    outliers: tuple[OutlierView, ...] = ()

    @property
    def seat_shares(self) -> tuple[float, ...]:
        """Each seat's fraction of `seat_wins`. Empty if no game began at the standard start."""
        games = sum(self.seat_wins)
        return tuple(wins / games for wins in self.seat_wins) if games else ()


PromotionTestState = Literal[
    "playing", "queued", "budget", "no_evaluator", "paused", "behind", "waiting"
]


class PromotionTestView(View, frozen=True):
    """The progress of a model that has no verdict yet.

    Attributes:
        sha256: The model's hash.
        generation: The model's generation.
        state: What its promotion test is doing. `budget` means that matches have used
            `pipeline.evaluation_share`, and `behind` that an older candidate is being tested.
        text: The state as a phrase that follows the model's name.
        games_left: The test games until the test's full length. A clear result ends it sooner.
            None without an opponent, behind another test, or beyond that limit.
        max_wait_s: The longest time for which the budget can still delay the test, or None if it
            does not.
    """

    sha256: str
    generation: int
    state: PromotionTestState
    text: str
    games_left: int | None = None
    max_wait_s: float | None = None


class NextStepView(View, frozen=True):
    """What a game configuration's next verdict is waiting for.

    Attributes:
        stage: `selfplay` until enough games have arrived, then `queued` and `training` for the
            training job, and `test` while there is a candidate.
        games: The estimated self-play games until training, or the test's `games_left`.
        eta_s: The estimated seconds until training. A test has no estimate, because chance decides
            whether it ends early.
    """

    stage: Literal["selfplay", "queued", "training", "test"]
    games: int | None = None
    eta_s: float | None = None


class ConfigView(View, frozen=True):
    """The training status of a game configuration.

    Attributes:
        name: The configuration's name, such as `hex8_2p`.
        mode: Whether it is active or paused.
        games: Total games.
        shards: Total shards.
        full_rows: Total full-search samples.
        games_per_s: The rate at which its games were stored in the last ten minutes.
        generation: The latest model generation.
        generator: The hash of the self-play model.
        champion: The hash of the champion.
        champion_rating: The champion's rating.
        games_since_training: Games added since the last training job.
        champion_before: The model that a rollback would restore.
        share: The configuration's share of self-play.
        stages: How recently each pipeline stage completed.
        new_rows: Full-search samples added since the last training attempt.
        rows_due: The new samples required for the next training job, or None if none is planned.
        live_games_per_s: The same as `games_per_s`.
        game_stats: How its recent games ended, or None if no recent shard has statistics.
        waits_for: The configuration whose champion will be transferred as this one's first model.
            Self-play starts after that.
        fine_tuning_games_due: The estimated games still to be played before an imported or
            transferred model is trained, or None if training does not wait for that.
        candidates: The models that have no verdict yet.
        cpu_champion: The hash of the champion or, if that needs a GPU, of the best small model.
        cpu_champion_before: The model that a rollback of a separate CPU champion would restore.
        learning: Whether training makes the models stronger.
        trend: The gain per doubling of games and over the built-in model, once ratings are fitted.
        removed: Whether `pipeline.configs` omits it, so that no further jobs are scheduled.
        served_generation: The generation of `cpu_champion`, which is the model that is served.
        served_rating: Its rating.
        next_step: What its next verdict is waiting for, or None if it is not being trained.
    """

    name: str
    mode: ConfigMode
    games: int
    shards: int
    full_rows: int
    games_per_s: float | None
    generation: int
    generator: str | None
    champion: str | None
    champion_rating: RatingView | None
    games_since_training: int
    champion_before: str | None = None
    share: ShareView | None = None
    stages: tuple[StageAgeView, ...] | None = None
    new_rows: int | None = None
    rows_due: int | None = None
    live_games_per_s: float | None = None
    game_stats: GameStatsView | None = None
    waits_for: str | None = None
    fine_tuning_games_due: int | None = None
    candidates: tuple[PromotionTestView, ...] = ()
    cpu_champion: str | None = None
    cpu_champion_before: str | None = None
    learning: LearningVerdict | None = None
    trend: TrendView | None = None
    removed: bool = False
    served_generation: int | None = None
    served_rating: RatingView | None = None
    next_step: NextStepView | None = None

    @property
    def is_scheduled(self) -> bool:
        """Whether it is neither paused nor removed from `pipeline.configs`."""
        return self.mode == "active" and not self.removed

    @property
    def games_until_training(self) -> int | None:
        """The estimated games before the next training job, from the samples per game so far."""
        if self.fine_tuning_games_due is not None:
            return self.fine_tuning_games_due
        if self.new_rows is None or self.rows_due is None or not self.full_rows:
            return None
        return ceil(max(0, self.rows_due - self.new_rows) * self.games / self.full_rows)

    @property
    def bottleneck(self) -> Bottleneck | None:
        """The stage that limits progress, or None if the pipeline is idle or the stage unknown.

        A stage is the bottleneck while its input accumulates. Otherwise it waits for self-play.
        """
        if not self.is_scheduled or self.waits_for is not None:
            return None
        if self.new_rows is None or self.rows_due is None:
            return None
        # `new_rows` includes the samples of the running training job.
        is_queued = self.next_step is not None and self.next_step.stage == "queued"
        if is_queued or self.new_rows >= 2 * self.rows_due:
            return "training"
        if any(test.state in ("behind", "budget", "no_evaluator") for test in self.candidates):
            return "evaluation"
        return "self-play"
