"""Views of models, their matches and their ratings."""

from typing import Literal

from ringrift.wire.endorsements import Endorsement
from ringrift.wire.panels import Certificate
from ringrift.wire.views.base import View
from ringrift.wire.views.panels import PanelView

ModelStatus = Literal["candidate", "generator", "champion", "rejected", "retired"]

STANDARD_ERRORS_95 = 1.96
"""The half-width of a 95% confidence interval, in standard errors."""


class RatingView(View, frozen=True):
    """A rating relative to the game configuration's anchor baseline.

    Attributes:
        elo: The Elo rating, or None if unrated.
        standard_error: One standard error, in Elo. The 95% confidence interval, which the CLI and
            dashboard show after `±`, extends 1.96 standard errors to each side.
        games: The number of rated games.
        warm_start: The baseline whose games trained the first model, or None without a warm start.
    """

    elo: float | None
    standard_error: float | None
    games: int
    warm_start: str | None = None

    @property
    def margin(self) -> float | None:
        """The half-width of the 95% confidence interval, or None if unrated."""
        return None if self.standard_error is None else STANDARD_ERRORS_95 * self.standard_error


class GainView(View, frozen=True):
    """An Elo difference. Its error excludes what the compared ratings share.

    Attributes:
        elo: The difference.
        standard_error: One standard error, in Elo.
    """

    elo: float
    standard_error: float

    @property
    def margin(self) -> float:
        """The half-width of the 95% confidence interval."""
        return STANDARD_ERRORS_95 * self.standard_error

    @property
    def is_significant(self) -> bool:
        """Whether the 95% confidence interval excludes zero."""
        return abs(self.elo) > self.margin


class MeasuredGainView(View, frozen=True):
    """The newest rated model's gain over the model that training started from.

    Attributes:
        gain: The smoothed Elo difference between the two models.
        generation: The newest rated model's generation.
        games: The configuration's game count when it was trained.
        start: The starting model's hash: the latest imported champion, or else the first model.
        start_generation: The starting model's generation.
    """

    gain: GainView
    generation: int
    games: int
    start: str
    start_generation: int


class TrendView(View, frozen=True):
    """How a game configuration's strength develops. Unknown values are None.

    Attributes:
        per_doubling: The recent gain per doubling of games, including those of a built-in model
            that training started from.
        from_games: The game count of the first model that `per_doubling` covers.
        to_games: The game count of the last.
        builtin: The built-in model's rating.
        over_builtin: The champion's lead over the built-in model.
        builtin_model: The hash of this release's built-in model.
        latest: The newest measured gain.
    """

    per_doubling: GainView | None = None
    from_games: int | None = None
    to_games: int | None = None
    builtin: RatingView | None = None
    over_builtin: GainView | None = None
    builtin_model: str | None = None
    latest: MeasuredGainView | None = None


class MatchView(View, frozen=True):
    """The combined results of one model against one opponent.

    Attributes:
        opponent: A model hash or baseline name.
        games: Games played.
        wins: Games won.
        openings: Openings played, each in every seat rotation.
        score: The fraction of games won.
        low: The lower 95% confidence bound on the score, with each opening as one sample.
        high: The upper 95% confidence bound.
        early: Whether early stopping was allowed, which biases the score away from even.
        equal_time: Whether the slower architecture had fewer simulations. Ratings omit the match.
    """

    opponent: str
    games: int
    wins: int
    openings: int
    score: float
    low: float
    high: float
    early: bool = False
    equal_time: bool = False


class EvaluatorView(View, frozen=True):
    """One evaluator's share of a model's match against the champion.

    Attributes:
        nodes: The node's ID, or the IDs of the nodes that held one panel seat.
        name: Their names.
        match: Its results.
    """

    nodes: tuple[str, ...]
    name: str
    match: MatchView


class CheckView(View, frozen=True):
    """One promotion check.

    Attributes:
        name: The check's name.
        required: The threshold.
        actual: The measured result.
        passed: Whether it passed, or None if it is informational.
    """

    name: str
    required: str
    actual: str
    passed: bool | None


class VerdictView(View, frozen=True):
    """The promotion decision for a candidate.

    Attributes:
        decision: The outcome.
        against: The champion that it was compared with, if any.
        checks: The checks behind the decision.
        reason: The explanation for a decision made without checks.
        nodes: The number of nodes whose games it rests on, or None if unknown.
    """

    decision: Literal["promoted", "rejected", "undecided"]
    against: str | None
    checks: tuple[CheckView, ...]
    reason: str = ""
    nodes: int | None = None


class ArchivedVerdictView(View, frozen=True):
    """A summary of an old verdict, whose checks, panel and certificate are stored in a file.

    Attributes:
        file: The hash of the evidence file.
        members: The size of its panel, or 0 if it had none.
        approvals: The approvals in its certificate, or 0 if it is uncertified.
    """

    file: str
    members: int
    approvals: int


class TrainingView(View, frozen=True):
    """Statistics from the training job that produced a model.

    Attributes:
        rows: Samples in the dataset.
        rows_drawn: Samples drawn during training.
        steps: Optimizer steps.
        reuse: Samples drawn per new full-search sample.
        policy_loss: The training policy loss.
        value_loss: The training value loss.
        holdout_policy_loss: The validation policy loss.
        holdout_value_loss: The validation value loss, against the games' outcomes.
        seconds: The job's duration.
        architecture: The network architecture.
        holdout_target_entropy: The entropy of the policy targets in validation, which is the
            lowest possible validation policy loss.
        state: The hash of the optimizer state, which nodes keep only for recent models.
    """

    rows: int
    rows_drawn: int
    steps: int
    reuse: float
    policy_loss: float
    value_loss: float
    holdout_policy_loss: float | None
    holdout_value_loss: float | None
    seconds: float
    architecture: str | None = None
    holdout_target_entropy: float | None = None
    state: str | None = None


class SeedView(View, frozen=True):
    """The model from another game configuration that a lineage started from.

    Attributes:
        config: The source model's game configuration.
        sha256: The source model's hash.
        generation: The source model's generation, or None if it has been retired.
    """

    config: str
    sha256: str
    generation: int | None

    def describe(self) -> str:
        """Return a description such as `hex8_2p generation 12`."""
        if self.generation is None:
            return f"{self.config} model {self.sha256[:8]}"
        return f"{self.config} generation {self.generation}"


class ModelView(View, frozen=True):
    """A model's origin, strength and promotion status.

    Attributes:
        sha256: The hash of its weights file.
        config: The game configuration.
        generation: The model's sequence number within the configuration.
        parent: The model that it was trained or transferred from, which may have been retired.
        status: The model's current role. `generator` is the self-play model.
        games_seen: The configuration's game count when it was trained, or 0 if it was imported or
            transferred.
        age_s: Seconds since it was published.
        rating: The model's rating.
        matches: The model's results against each opponent, excluding `rating_matches`.
        verdict: The model's promotion decision, if any.
        training: The model's training statistics, or None if it was imported or transferred.
        origin: For an imported or transferred model, its source and who requested it.
        promoted_s: Seconds since each of its promotions in this node's history.
        rating_matches: Fixed-length matches that were played only to improve ratings.
        transferred_from: For a transferred model, the game configuration of `parent`.
        seed: For a transferred model and its descendants, the source of the transfer.
        architecture: The network architecture, if known.
        panel: The nodes that evaluate it together, or did so, if there are any.
        certificate: The signed evidence for its promotion. None if it was not promoted, or was
            promoted manually or without a panel, or if one of the next two fields is set.
        archived: For an old model, what is known of its verdict without reading its evidence file.
        endorsement: A voter's signature of the certificate under the cluster root.
        certified: Whether a panel certified its promotion, even if the certificate is archived or
            omitted. None before the verdict.
        evaluators: Each node's results against the champion, in a current or recent test.
        cpu_champion: Whether it is the best model that needs no GPU.
        track: Its training track, such as `gpu`. Empty for the main track.
        compute_s: The configuration's estimated slot time up to this model, if known.
        smoothed: Its point on the Elo curve, which also uses the ratings of its neighbors.
        gain: Its lead over the starting model, smoothed in the same way.
        champion_gap_error: For a recent champion, the standard error of the current one's lead.
        published_at: When it was published, in Unix seconds.
        held_title: Whether a title's history or this node's events record it as a holder. Unlike
            `verdict`, this survives a rollback.
    """

    sha256: str
    config: str
    generation: int
    parent: str | None
    status: ModelStatus
    games_seen: int
    age_s: float | None
    rating: RatingView
    matches: tuple[MatchView, ...]
    verdict: VerdictView | None
    training: TrainingView | None
    origin: str | None = None
    promoted_s: tuple[float, ...] = ()
    rating_matches: tuple[MatchView, ...] = ()
    transferred_from: str | None = None
    seed: SeedView | None = None
    architecture: str | None = None
    panel: PanelView | None = None
    certificate: Certificate | None = None
    archived: ArchivedVerdictView | None = None
    endorsement: Endorsement | None = None
    certified: bool | None = None
    evaluators: tuple[EvaluatorView, ...] = ()
    cpu_champion: bool | None = None
    track: str = ""
    compute_s: float | None = None
    smoothed: RatingView | None = None
    champion_gap_error: float | None = None
    published_at: float | None = None
    held_title: bool = False
    gain: GainView | None = None

    @property
    def was_champion(self) -> bool:
        """Whether it is the champion, or has a promotion that was not rolled back."""
        promoted = self.verdict is not None and self.verdict.decision == "promoted"
        return promoted or self.status == "champion"

    @property
    def is_current(self) -> bool:
        """Whether it is a champion, a CPU champion or a self-play model."""
        return self.status in ("champion", "generator") or bool(self.cpu_champion)


class ModelsView(View, frozen=True):
    """The response of `GET /models`.

    Attributes:
        at: When the view was built, in Unix seconds.
        anchor: The baseline that fixes the rating scale.
        anchor_elo: The anchor's rating.
        models: The models, oldest first.
        baselines: Baseline ratings, by game configuration and baseline name.
        counts: The number of models of each game configuration, including those that the request
            did not select.
        trends: The trend of each game configuration.
    """

    at: float
    anchor: str
    anchor_elo: float
    models: tuple[ModelView, ...]
    baselines: dict[str, dict[str, RatingView]]
    counts: dict[str, int] = {}
    trends: dict[str, TrendView] = {}


class ModelQuery(View, frozen=True):
    """The parameters of `GET /models`.

    Attributes:
        config: Only this game configuration.
        model: Only models whose hash starts with this prefix.
        before: Only earlier generations. For the next page, pass the oldest generation received.
        limit: Only the newest matching models of each game configuration, up to this number.
        current: Also return each champion, CPU champion and self-play model.
        details: Whether to include each model's panel, certificate, endorsement and checks.
    """

    config: str | None = None
    model: str | None = None
    before: int | None = None
    limit: int | None = None
    current: bool = False
    details: bool = True
