"""Measure a run on modeled hardware."""

import math
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import Final

from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.pipeline.models.cpu_champions import find_cpu_champion
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import GPU_TRACK, Item, training_track
from ringrift.sim.hardware_report import HardwareReport
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.hardware.disk import Disk
from ringrift.sim.pipeline.hardware.learning import BREAKTHROUGH_ELO, BUILTIN_ELO
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.wire.events import ModelPromoted, ModelPublished
from ringrift.wire.views import ShareView
from ringrift.wire.views.curves import build_curve

HOUR_S: Final = 3_600.0
DAY_S: Final = 86_400.0
SETTLING_S: Final = 1_200.0
"""Games from the end of a run have not had their turn in a training job yet."""


class Recorder:
    """Collects what happens from the virtual time `start_s` on."""

    def __init__(self, cluster: Cluster, jobs: Jobs, start_s: float, shape: str) -> None:
        self.decided_boards: set[str] = set()
        self._shape = shape
        self._hourly_gpu_use = defaultdict[int, list[float]](list)
        self._cpu_champion_gains: list[float] = []
        self._cluster = cluster
        self._jobs = jobs
        self._start_s = start_s
        self._takeover_at: float | None = None
        self._totals = defaultdict[str, float](float)
        self._games: dict[str, tuple[float, int]] = {}
        self._trained: set[str] = set()
        self._longest_training_s = 0.0
        self._challenged_at: dict[str, float] = {}
        self._verdict_s = defaultdict[str, float](float)
        self._spent = defaultdict[int, Counter[str]](Counter)
        self._wanted = defaultdict[int, defaultdict[str, float]](lambda: defaultdict(float))
        self._min_free_bytes: dict[str, int] = {}
        self._cache_bytes = 0
        cluster.log.observers.append(self._time_verdicts)

    @property
    def _elapsed_s(self) -> float:
        return self._cluster.now - self._start_s

    @property
    def _hour(self) -> int:
        return math.floor(self._elapsed_s / HOUR_S)

    def _add(self, name: str, amount: float) -> None:
        if self._elapsed_s > 0:
            self._totals[name] += amount

    def record_gpu(self, busy_s: float, total_s: float) -> None:
        if self._elapsed_s > 0:
            self._hourly_gpu_use[math.ceil(self._elapsed_s / HOUR_S)].append(busy_s / total_s)
        if self._takeover_at is not None:
            self._add("busy_s", busy_s)
            self._add("gpu_s", total_s)

    def record_download(self, size: int) -> None:
        self._add("downloads", size)

    def record_replica(self, size: int) -> None:
        self._add("replicas", size)

    def record_shard(self, shard: ShardFacts) -> None:
        self._add("samples", shard.full_rows)
        self._spent[self._hour][shard.config] += shard.cost_ms or 0
        if self._takeover_at is not None and self._elapsed_s > 0:
            self._games[shard.sha256] = self._cluster.now, shard.games

    def record_window(self, item: Item, shards: Sequence[ShardFacts], replayed: int) -> None:
        self._add("replayed", replayed)
        if training_track(item.payload) == GPU_TRACK:
            self._trained.update(shard.sha256 for shard in shards)

    def record_training(self, seconds: float) -> None:
        if self._elapsed_s > 0:
            self._longest_training_s = max(self._longest_training_s, seconds)

    def record_disk(self, kind: str, disk: Disk) -> None:
        spare = disk.free_bytes - disk.settings.disk_floor_bytes
        self._min_free_bytes[kind] = min(spare, self._min_free_bytes.get(kind, spare))
        self._cache_bytes = max(self._cache_bytes, disk.sample_bytes)

    def record_step(self, shares: Mapping[str, ShareView]) -> None:
        """Record the target shares, the CPU champions, and whether GPU models have taken over."""
        state = self._cluster.state
        for config, share in shares.items():
            self._wanted[self._hour][config] += share.wanted
        if self._hour > len(self._cpu_champion_gains):
            holders = (find_cpu_champion(state, row) for row in state.configs.rows.values())
            elos = [BUILTIN_ELO if it is None else self._jobs.get_elo(it.sha256) for it in holders]
            self._cpu_champion_gains.append(fmean(elos) - BUILTIN_ELO)
        playing = [state.models.rows.get(it.generator or "") for it in state.configs.rows.values()]
        if self._takeover_at is None and all(it and is_gpu_model(state, it) for it in playing):
            self._takeover_at = self._cluster.now

    def _time_verdicts(self, node: str, command: Command, applied: Applied) -> None:
        for event in applied.events:
            if isinstance(event, ModelPublished):
                champion_elo = self._jobs.get_champion_elo(event.config)
                if self._jobs.get_elo(event.model) >= champion_elo + BREAKTHROUGH_ELO:
                    self._challenged_at.setdefault(event.config, self._cluster.now)
            elif isinstance(event, ModelPromoted):
                if event.config in self._challenged_at and self._elapsed_s > 0:
                    self.decided_boards.add(event.config.partition("_")[0])
                self._end_challenge(event.config)

    def _end_challenge(self, config: str) -> None:
        challenged_at = self._challenged_at.pop(config, None)
        if challenged_at is not None and self._elapsed_s > 0:
            board = config.partition("_")[0]
            self._verdict_s[board] = max(self._verdict_s[board], self._cluster.now - challenged_at)

    def build_report(self, seed: int) -> HardwareReport:
        """End the run. A candidate that still waits counts with its wait so far."""
        for config in list(self._challenged_at):
            self._end_challenge(config)
        totals = self._totals
        settled_at = self._cluster.now - SETTLING_S
        games = {it: count for it, (at, count) in self._games.items() if at <= settled_at}
        trained = sum(count for sha256, count in games.items() if sha256 in self._trained)
        takeover_at = self._takeover_at
        days = self._elapsed_s / DAY_S
        return HardwareReport(
            seed=seed,
            shape=self._shape,
            hourly_gpu_use=[fmean(hour) for hour in self._hourly_gpu_use.values()],
            hourly_cpu_champion_gain=self._cpu_champion_gains,
            takeover_s=None if takeover_at is None else max(0.0, takeover_at - self._start_s),
            gpu_use=_divide(totals["busy_s"], totals["gpu_s"]),
            trained_share=_divide(trained, sum(games.values())),
            replays=_divide(totals["replayed"], totals["samples"]),
            longest_training_s=self._longest_training_s,
            longest_verdict_s=dict(sorted(self._verdict_s.items())),
            min_curve_points=min(self._count_curve_points()),
            worst_share_factor=max(map(self._compare_shares, range(self._hour)), default=None),
            min_free_bytes=self._min_free_bytes,
            cache_bytes=self._cache_bytes,
            download_bytes_per_day=round(totals["downloads"] / days),
            replica_bytes_per_day=round(totals["replicas"] / days),
        )

    def _count_curve_points(self) -> list[int]:
        """Count the points that the run added to each configuration's Elo curve."""
        state = self._cluster.state
        view = build_models_view(snapshot_registry(state, {}), self._cluster.log.now_ms)
        since = view.at - self._elapsed_s
        return [
            sum(point.trained and (point.at or 0) >= since for point in build_curve(view, config))
            for config in state.configs.rows
        ]

    def _compare_shares(self, hour: int) -> float:
        """Return the factor by which an hour's worst share missed its mean target."""
        spent = self._spent[hour]
        wanted = self._wanted[hour]
        ratios = [
            max(1, spent[config]) / max(1, spent.total()) / (target / sum(wanted.values()))
            for config, target in wanted.items()
        ]
        return max(max(ratios), 1 / min(ratios))


def _divide(part: float, whole: float) -> float | None:
    return part / whole if whole else None
