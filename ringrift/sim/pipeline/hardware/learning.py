"""The learning curves: a fixed gain for each doubling of the samples that a lineage trains on."""

import math
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.state.work import GPU_TRACK, TrainingOutcome, TrainingWork, training_track
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.jobs import Jobs

BUILTIN_ELO: Final = 1650.0
SCOUT_ELO_PER_DOUBLING: Final = 20.0
SCOUT_BASE_SAMPLES: Final = 150_000
"""This curve gives the gains that were measured on `hex8_2p` after one and two CPU hours.

Every other figure here is assumed.
"""
GPU_ELO_PER_DOUBLING: Final = 80.0
GPU_BASE_SAMPLES: Final = 5_000_000
NOISE_ELO: Final = 8.0
MAX_SCOUT_GAIN_ELO: Final = 150.0
BREAKTHROUGH_ELO: Final = 50.0


class Learning:
    """Gives trained models their true Elo.

    Attributes:
        earlier_samples: The samples with which each configuration's `v3` lineage starts.
    """

    def __init__(self, cluster: Cluster, jobs: Jobs) -> None:
        self.earlier_samples: dict[str, float] = {}
        self._cluster = cluster
        self._jobs = jobs
        self._lineages: dict[str, tuple[float, float]] = {}  # starting Elo and samples, by model
        self._floors: dict[str, float] = {}

    def break_through(self) -> None:
        """Make the next `v3` models 50 Elo stronger than the champion, if that is a `v3` model."""
        state = self._cluster.state
        for config, row in state.configs.rows.items():
            if row.champion is not None and is_gpu_model(state, state.models.rows[row.champion]):
                self._floors[config] = self._jobs.get_elo(row.champion) + BREAKTHROUGH_ELO

    def train(self, config: str, work: TrainingWork, drawn: int, seconds: float) -> TrainingOutcome:
        """Return the outcome of a job that drew `drawn` samples."""
        is_large = training_track(work) == GPU_TRACK
        start_elo, samples = self._lineages.get(work.parent or "", (BUILTIN_ELO, 0.0))
        # A GPU's copy starts as strong as its parent. A growth trial stays on its parent's curve.
        if is_large and work.preset and work.parent is not None:
            start_elo = self._jobs.get_elo(work.parent)
            samples = self.earlier_samples.get(config, 0.0)
        samples += drawn
        if is_large:
            gain = GPU_ELO_PER_DOUBLING * math.log2(1 + samples / GPU_BASE_SAMPLES)
        else:
            doublings = math.log2(1 + samples / SCOUT_BASE_SAMPLES)
            gain = min(MAX_SCOUT_GAIN_ELO, SCOUT_ELO_PER_DOUBLING * doublings)
        elo = start_elo + gain + self._cluster.rng.gauss(0, NOISE_ELO)
        if is_large:
            elo = max(elo, self._floors.get(config, -math.inf))
        model = self._jobs.create_model(elo)
        self._lineages[model] = start_elo, samples
        return replace(
            self._jobs.train(config, work, seconds),
            model=model,
            rows_drawn=drawn,
            steps=math.ceil(drawn / work.batch_size),
            reuse=min(work.max_reuse, drawn / max(1, work.new_rows)),
        )
