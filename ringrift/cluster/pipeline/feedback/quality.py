"""Score recent self-play data, detect drops in its quality and exclude the worst shards.

Shards are scored in batches of as many samples as a training job requires, so the newest batch
approximates the data that is new to the next job. A low score never delays training, because better
games require better models.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.tracks import find_champion_track
from ringrift.cluster.pipeline.shared import scale_search_budget
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import GPU_TRACK
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.feedback import clamp
from ringrift.stats.feedback.boosts import QUALITY_BOOST, decay_boost
from ringrift.stats.feedback.curriculum import select_intensity
from ringrift.stats.feedback.quality import quality_gate, score_labels, score_search_budget
from ringrift.stats.scores import NORMAL_95, Score, confidence_interval

MIN_SCORED_GAMES: Final = 100
"""Number of games that a configuration needs before its data is scored."""
SCORED_BATCHES: Final = 6
MIN_BATCH_SHARDS = 2
"""A batch's margin of error needs at least two shard scores."""
MAX_BATCH_SHARDS = 100
"""Bounds the time that the controller spends on scoring."""
MAX_SCORED_SHARDS: Final = 16
"""Number of shards that are sampled from each batch, limited to avoid blocking the event loop."""
CRITICAL_DROP: Final = 0.15
"""Relative decrease of the score, beyond its margin of error, that counts as critical."""
MIN_SHARD_SCORE: Final = 0.25
"""Score below which a shard is excluded from training."""
MIN_INTENSITY: Final = 0.5
_INTENSITIES: Final = {"reduced": 0.8, "paused": MIN_INTENSITY}
_NEUTRAL_SCORE: Final = 0.75
"""A score that passes every quality gate."""


@dataclass(frozen=True, slots=True)
class QualityEstimate:
    """The data quality of a configuration's newest shards.

    Attributes:
        score: Mean score per game, from 0 to 1.
        error: Standard error of the mean, or None for a single shard.
        at_ms: Registration time of the newest shard.
        factor: Multiplier for training intensity, from 0.5 to 1.
        dropped_from: The earlier score, if the decrease since then is critical.
        boost: The exploration boost for a current or recent critical drop, or a very low score.
    """

    score: float
    error: float | None
    at_ms: int
    factor: float
    dropped_from: float | None
    boost: float


@dataclass(frozen=True, slots=True)
class _BatchScore:
    mean: float
    error: float | None


class ShardScorer:
    """Scores a configuration's shards from the metrics recorded when they were written."""

    def __init__(self, state: ClusterState, config: str, settings: PipelineSettings) -> None:
        self._state = state
        self._config = config
        self._simulations = scale_search_budget(settings, config).full_simulations
        self._elo_gaps: dict[str, float] = {}

    def score(self, shard: Shard) -> float | None:
        """Return a score from 0 to 1, or None if the shard has no metrics."""
        facts = shard.facts
        metrics = facts.quality
        if metrics is UNSET or metrics.simulations is None or metrics.entropy is None:
            return None
        if not facts.decisions:
            return None
        if facts.source not in self._elo_gaps:
            self._elo_gaps[facts.source] = self._estimate_elo_gap(facts.source)
        budget = score_search_budget(metrics.simulations, self._simulations)
        distinct = max(0.0, 1 - metrics.repeated / facts.decisions)
        return distinct * score_labels(budget, self._elo_gaps[facts.source], metrics.entropy)

    def _estimate_elo_gap(self, source: str) -> float:
        """Return the upper confidence bound of a model's Elo relative to the champion, at most 0.

        The gap is 0 if the two models have not played: a self-play model is presumed no weaker.
        """
        player = self._state.models.rows.get(source)
        champion = self._state.configs.rows[self._config].champion
        if (
            player is not None
            and player.track != GPU_TRACK
            and find_champion_track(self._state, self._config) == GPU_TRACK
        ):
            return 0.0  # CPU nodes cannot play a stronger model.
        outcome = None if player is None or champion is None else player.matches.get(champion)
        if outcome is None:
            return 0.0
        even = Score(outcome.histogram).even
        (_, _, high) = confidence_interval(outcome.histogram)
        if high >= even:
            return 0.0
        return 400 * math.log10(high * (1 - even) / (even * (1 - high)))


def estimate_quality(
    state: ClusterState, config: str, settings: PipelineSettings, samples: int
) -> QualityEstimate | None:
    """Score the shards that hold the newest `samples` samples, or return None without data."""
    games = state.shards.totals_for(config).games
    scorer = ShardScorer(state, config, settings)
    batches = list(islice(_split_into_batches(state, config, samples), SCORED_BATCHES))
    scores = [_score_batch(scorer, batch) for batch in batches]
    if games < MIN_SCORED_GAMES or not scores or scores[0] is None:
        return None
    newest = scores[0]
    at_ms = batches[0][0].at_ms
    known = [score for score in scores if score is not None]
    drops = [_find_critical_drop(score, known[age + 1 :]) for age, score in enumerate(known)]
    last = next(state.models.newest_first(config), None)
    waited_h = None if last is None else max(0, at_ms - last.at_ms) / 3_600_000
    factor = _choose_intensity(config, newest, games, waited_h)
    ages = (age for age, drop in enumerate(drops) if drop is not None)
    age = 0 if factor == MIN_INTENSITY else next(ages, None)
    boost = 1.0 if age is None else decay_boost(QUALITY_BOOST, age)
    return QualityEstimate(newest.mean, newest.error, at_ms, factor, drops[0], boost)


def _split_into_batches(state: ClusterState, config: str, samples: int) -> Iterator[list[Shard]]:
    """Yield self-play shards in batches of at least `samples` samples, newest first."""
    batch: list[Shard] = []
    size = 0
    for shard in state.shards.newest_first(config, archive=False):
        batch.append(shard)
        size += shard.facts.full_rows
        if len(batch) >= (MIN_BATCH_SHARDS if size >= samples else MAX_BATCH_SHARDS):
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def _score_batch(scorer: ShardScorer, batch: Sequence[Shard]) -> _BatchScore | None:
    """Average the scores by game, because a tiny shard cannot contain duplicates."""
    sampled = batch[:: math.ceil(len(batch) / MAX_SCORED_SHARDS)]
    scored = [
        (score, shard.facts.games)
        for shard in sampled
        if (score := scorer.score(shard)) is not None
    ]
    if not scored:
        return None
    count = len(scored)
    total = sum(games for _, games in scored)
    mean = sum(score * games for score, games in scored) / total
    spread = sum((games / total * (score - mean)) ** 2 for score, games in scored)
    return _BatchScore(mean, math.sqrt(spread * count / (count - 1)) if count > 1 else None)


def _find_critical_drop(batch: _BatchScore, earlier: Sequence[_BatchScore]) -> float | None:
    """Return the best earlier score from which `batch` is a critical drop, if there is one."""
    return max(
        (
            before.mean
            for before in earlier
            if batch.error is not None and before.error is not None
            if before.mean - batch.mean - NORMAL_95 * math.hypot(batch.error, before.error)
            > CRITICAL_DROP * before.mean
        ),
        default=None,
    )


def _choose_intensity(config: str, batch: _BatchScore, games: int, waited_h: float | None) -> float:
    """Return the training intensity multiplier. Good data never raises it above the settings."""
    # Ignore deviations that are not statistically significant.
    margin = NORMAL_95 * (batch.error or 0.0)
    score = clamp(_NEUTRAL_SCORE, max(0.0, batch.mean - margin), min(1.0, batch.mean + margin))
    level = select_intensity(score, quality_gate(Config.parse(config), score, games, waited_h))
    return _INTENSITIES.get(level or "normal", 1.0)


def exclude_poor_shards(scorer: ShardScorer, window: Sequence[Shard]) -> Sequence[Shard]:
    """Remove shards below `MIN_SHARD_SCORE` from a window, unless they hold most of its samples."""
    kept = [
        shard
        for shard in window
        if (score := scorer.score(shard)) is None or score >= MIN_SHARD_SCORE
    ]
    kept_samples, samples = (sum(each.facts.full_rows for each in part) for part in (kept, window))
    return kept if kept_samples and 2 * kept_samples >= samples else window
