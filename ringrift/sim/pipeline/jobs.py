"""Job durations and results, derived from models whose true Elo is known."""

import hashlib
import math
from dataclasses import dataclass
from typing import Final

from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import (
    EvaluationOutcome,
    EvaluationWork,
    Item,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
    TransferOutcome,
    TransferWork,
)
from ringrift.engine.config import Config
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.stats.ladder import load_ladder
from ringrift.stats.promotion import RANDOM, expected_win_rate
from ringrift.stats.scores import build_histogram
from ringrift.wire.job import GameStats, ShardQuality
from ringrift.wire.panels import TaskResult
from ringrift.wire.presets import PARAMETERS, TRUNKS

RANDOM_ELO, HEURISTIC_ELO = 400.0, 1200.0
MEAN_GAIN_ELO, GAIN_DEVIATION_ELO = 100.0, 30.0
DEFECT_ELO: Final = 300.0
"""How far a defective model falls below the champion."""
EQUAL_SHARE, DEFECTIVE_SHARE = 0.15, 0.15
SELFPLAY_GAME_S, TRAINING_S, STARTUP_S = 3.0, 150.0, 2.0
DECISIONS_PER_GAME, MOVES_PER_GAME, BYTES_PER_GAME = 30, 70, 3_800
ELO_PER_SEARCH_DOUBLING: Final = 57.0
"""From the matches between the difficulty levels."""


@dataclass(frozen=True, slots=True)
class Strength:
    """A model's true Elo, and the `potential` from which its children improve."""

    elo: float
    potential: float


class Jobs:
    """Computes what honest jobs report."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = cluster.rng
        self._strengths: dict[str, Strength] = {}

    def get_elo(self, player: str) -> float:
        """Return the true Elo of a model or baseline."""
        if player in self._strengths:
            return self._strengths[player].elo
        return RANDOM_ELO if player == RANDOM else HEURISTIC_ELO

    def get_champion_elo(self, config: str) -> float:
        champion = self._cluster.state.configs.rows[config].champion
        return HEURISTIC_ELO if champion is None else self.get_elo(champion)

    def create_model(self, elo: float, potential: float | None = None) -> str:
        """Return the hash of a new model."""
        model = self._cluster.draw_hex()
        self._strengths[model] = Strength(elo, elo if potential is None else potential)
        return model

    def estimate_duration_s(self, item: Item) -> float:
        """Return a job's duration on the fastest worker."""
        match item.payload:
            case SelfplayWork(games=games):
                return STARTUP_S + games * SELFPLAY_GAME_S
            case TrainingWork():
                return TRAINING_S
            case TransferWork():
                return STARTUP_S
            case EvaluationWork(task=task, openings=openings, budgets=budgets):
                games = len(task.games) if task else openings * _count_seats(item.config)
                return STARTUP_S + games * self.estimate_game_s(max(budgets))

    def estimate_game_s(self, simulations: int) -> float:
        """Return the duration of an evaluation game on the fastest worker."""
        cluster = self._cluster
        return cluster.plan.game_s * simulations / cluster.settings.pipeline.evaluation_simulations

    def play_shard(
        self, config: str, work: SelfplayWork, run_id: str, first_game: int, games: int
    ) -> ShardFacts:
        seats = _count_seats(config)
        decisions = DECISIONS_PER_GAME * games
        seat_wins = tuple((games + seat) // seats for seat in range(seats))
        shard = ShardFacts(
            sha256=self._cluster.draw_hex(),
            bytes=BYTES_PER_GAME * games,
            config=config,
            run_id=run_id,
            first_game=first_game,
            games=games,
            decisions=decisions,
            full_rows=round(decisions * work.full_fraction),
            steps=MOVES_PER_GAME * games,
            source=work.weights or "untrained",
            quality=ShardQuality(float(work.full_simulations), 0.5, games),
            stats=GameStats(seat_wins, (games - games // 3, games // 3, 0, 0, 0), decisions),
        )
        return self._cluster.state.parameters.omit_newer_fields(shard)

    def train(
        self, config: str, work: TrainingWork, seconds: float, *, is_defective: bool = False
    ) -> TrainingOutcome:
        """Train a model. Most improve on their parent, but some equal or trail the champion."""
        champion_elo = self.get_champion_elo(config)
        inherited = self._strengths.get(work.parent or "", Strength(champion_elo, champion_elo))
        potential = inherited.potential
        draw = self._rng.random()
        if is_defective or draw < DEFECTIVE_SHARE:
            elo = champion_elo - DEFECT_ELO
        elif draw < DEFECTIVE_SHARE + EQUAL_SHARE:
            elo = champion_elo
        else:
            potential += self._rng.gauss(MEAN_GAIN_ELO, GAIN_DEVIATION_ELO)
            elo = potential
        preset = work.preset or "tiny"
        size = 4 * PARAMETERS[preset]
        architecture = TRUNKS[preset]
        parent = self._cluster.state.models.rows.get(work.parent or "")
        if parent is not None and not work.preset:
            size = parent.provenance.bytes
            architecture = parent.provenance.architecture or architecture
        shards = self._cluster.state.shards.rows
        available = sum(shards[it].facts.full_rows for it in work.shards if it in shards)
        rows = max(1, min(work.window_rows, available))
        new_rows = max(1, min(work.new_rows, rows))
        rows_drawn = max(1, int(work.max_reuse * new_rows))
        outcome = TrainingOutcome(
            model=self.create_model(elo, potential),
            bytes=size,
            dataset=self._cluster.draw_hex(),
            rows=rows,
            rows_drawn=rows_drawn,
            steps=-(-rows_drawn // work.batch_size),
            reuse=min(work.max_reuse, rows_drawn / new_rows),
            policy_loss=2.1,
            value_loss=0.6,
            holdout_policy_loss=2.2,
            holdout_value_loss=0.61,
            parameters_changed=True,
            seconds=seconds,
            state=self._cluster.draw_hex(),
            architecture=architecture,
            loss_spikes=0,
            track=None,
            holdout_target_entropy=1.6,
        )
        return self._cluster.state.parameters.omit_newer_fields(outcome)

    def transfer(self, work: TransferWork) -> TransferOutcome:
        source = self._cluster.state.models.rows[work.source].provenance
        model = self.create_model(HEURISTIC_ELO + MEAN_GAIN_ELO)
        return TransferOutcome(model, source.bytes, source.architecture or None)

    def play_games(self, config: str, work: EvaluationWork, backend: str) -> list[bool]:
        """Return whether the candidate won each game.

        The games of a panel task end alike whenever they are replayed on the same backend.
        """
        seats = _count_seats(config)
        anchor = load_ladder(config).get(work.opponent)
        opponent_elo = (anchor and anchor.elo) or self.get_elo(work.opponent)
        advantage = self.get_elo(work.candidate) - opponent_elo
        own_budget, other_budget = work.budgets
        advantage += ELO_PER_SEARCH_DOUBLING * math.log2(own_budget / other_budget)
        # Larger differences overflow, and decide every game anyway.
        rate = expected_win_rate(min(advantage, 4_000.0), seats)
        if not work.task:
            return [self._rng.random() < rate for _ in range(work.openings * seats)]
        match = f"{work.task.seed} {work.opponent} {backend}"
        return [_hash_to_fraction(f"{match} {game}") < rate for game in work.task.games]


def summarize_games(
    config: str, work: EvaluationWork, wins: list[bool], seconds: float
) -> EvaluationOutcome | TaskResult:
    """Return the report of an evaluation job."""
    seats = _count_seats(config)
    if work.task:
        openings = len({game // seats for game in work.task.games})
        text = "".join("1" if won else "0" for won in wins)
        return TaskResult(text, openings, len(wins), round(seconds))
    blocks = [sum(wins[at : at + seats]) for at in range(0, len(wins), seats)]
    return EvaluationOutcome(build_histogram(blocks, seats), len(blocks), len(wins), seconds)


def _count_seats(config: str) -> int:
    return Config.parse(config).players


def _hash_to_fraction(text: str) -> float:
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=6).digest()) / 2**48
