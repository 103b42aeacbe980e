"""Describe a match, and split it into single-core evaluation jobs."""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from ringrift.base.config_names import count_players
from ringrift.wire.job import EvaluationDone, EvaluationJob, Weights
from ringrift.wire.match_details import Endings

DEFAULT_SIMULATIONS = 64
_MIN_JOB_OPENINGS = 20
_SEQUENTIAL_JOB_OPENINGS = 60
"""A sequential test sees a job's games only when the job ends."""


@dataclass(frozen=True, slots=True)
class MatchPart:
    """Consecutive openings of a match. `endings` is empty if an earlier release played them."""

    result: EvaluationDone
    endings: Endings = ()


@dataclass(frozen=True, slots=True)
class MatchPlan:
    """A match between `candidate` and `opponent` over a number of `openings`.

    The candidate takes one seat and the opponent takes the rest. `reverse` swaps these roles.

    Attributes:
        opponent_simulations: Replaces `simulations` for an opponent that is a model.
        move_ms: Replaces both with this CPU time per move.
        sequential_elo: Stop as soon as a test of this gain is decided.
        opponent_url: The server that plays under the name `opponent`.
        record_games: Whether the jobs return their games' moves.
    """

    config: str
    candidate: Weights
    opponent: Weights | str
    openings: int
    simulations: int = DEFAULT_SIMULATIONS
    seed: str = "1"
    judge: Weights | None = None
    reverse: bool = False
    undecided_openings: bool = True
    opponent_simulations: int | None = None
    move_ms: float | None = None
    sequential_elo: float | None = None
    opponent_url: str | None = None
    record_games: bool = False

    @property
    def opponent_name(self) -> str:
        """The opponent's hash, or its name if it is not a model."""
        return self.opponent if isinstance(self.opponent, str) else self.opponent.sha256

    def list_seatings(self) -> list[MatchPlan]:
        """Return the matches needed to compare the candidate with its opponent.

        With more than two players the roles are not symmetric, so two models play a second match
        with the roles swapped. A sequential test follows one match, as a promotion test does.
        """
        is_symmetric = count_players(self.config) == 2
        if is_symmetric or isinstance(self.opponent, str) or self.sequential_elo is not None:
            return [self]
        return [self, replace(self, reverse=True)]

    def split_into_jobs(
        self, played: Sequence[EvaluationDone] = (), cores: int = 1
    ) -> list[EvaluationJob]:
        """Return jobs for the openings that the sorted parts in `played` do not cover."""
        starts = [0, *(part.first_opening + len(part.blocks) for part in played)]
        ends = [*(part.first_opening for part in played), self.openings]
        gaps = [range(start, end) for start, end in zip(starts, ends, strict=True)]
        return [job for gap in gaps if gap for job in self._split_range(gap, cores)]

    def _split_range(self, openings: range, cores: int) -> list[EvaluationJob]:
        # Starting a process can take as long as 20 openings, so longer matches use larger jobs.
        rounds = math.ceil(math.sqrt(len(openings) / _MIN_JOB_OPENINGS / cores))
        count = max(1, min(rounds * cores, len(openings) // _MIN_JOB_OPENINGS))
        if self.sequential_elo is not None:
            count = max(count, len(openings) // _SEQUENTIAL_JOB_OPENINGS)
        edges = [openings.start + len(openings) * i // count for i in range(count + 1)]
        return [
            EvaluationJob(
                config=self.config,
                run_id="0" * 32,
                candidate=self.candidate,
                opponent=self.opponent,
                openings=high - low,
                first_opening=low,
                simulations=self.simulations,
                seed=self.seed,
                judge=self.judge,
                reverse=self.reverse,
                undecided_openings=self.undecided_openings,
                opponent_simulations=self.opponent_simulations,
                move_ms=self.move_ms,
                opponent_url=self.opponent_url,
                record_games=self.record_games,
            )
            for low, high in itertools.pairwise(edges)
        ]
