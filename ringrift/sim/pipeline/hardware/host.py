"""A worker whose jobs share its cores, its GPU and its disk."""

import math
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import architecture_name, is_gpu_model
from ringrift.cluster.pipeline.shared import BEST_FIRST_COST
from ringrift.cluster.pipeline.training.retirement import batch_hashes
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    Outcome,
    SelfplayWork,
    TrainingWork,
    TransferWork,
)
from ringrift.engine.config import Config
from ringrift.node.data.placement import MAX_HOLDERS
from ringrift.node.worker.admission import Slots, compute_cost_ms
from ringrift.node.worker.kinds.training import MAX_TRAINING_S
from ringrift.node.worker.sample_cache import list_training_configs
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.hardware import costs
from ringrift.sim.pipeline.hardware.disk import Disk
from ringrift.sim.pipeline.hardware.fleets import GB, HostType
from ringrift.sim.pipeline.hardware.learning import Learning
from ringrift.sim.pipeline.hardware.recorder import Recorder
from ringrift.sim.pipeline.hardware.sharing import Demand, compute_rates
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.sim.pipeline.worker import Job, Worker
from ringrift.wire.job import MAX_SHARD_CHOICES, MAX_SHARD_S
from ringrift.wire.presets import SERVING_COSTS, TRAINING_FLOPS_FACTOR, find_preset
from ringrift.wire.work_kinds import WORK_KINDS

SELFPLAY_POSITIONS: Final = 128
"""The games that a self-play job has in progress on the inference server."""
MATCH_POSITIONS: Final = 256
"""The same for a match."""
FILE_REQUEST_S: Final = 0.015
SUBSTEPS: Final = 2


@dataclass(slots=True)
class Progress:
    """A running job's work, in positions.

    Attributes:
        wait_s: The remaining preparation, during which the job uses no GPU.
        active_s: The time since the preparation ended.
        model: The model that a self-play job plays.
        saved_games: Its games that are in shards. The latest was written at `saved_at`.
    """

    demand: Demand
    size: float
    wait_s: float
    done: float = 0.0
    active_s: float = 0.0
    model: str | None = None
    run_id: str = ""
    saved_games: int = 0
    saved_at: float = 0.0


class Host(Worker):
    """A host with at most one GPU. Its jobs end when `advance` has done their work."""

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        kind: HostType,
        disk: Disk,
        jobs: Jobs,
        learning: Learning,
        recorder: Recorder,
    ) -> None:
        abilities = Abilities(
            kinds=WORK_KINDS,
            slots=kind.cores,
            cores=kind.cores,
            memory_bytes=kind.memory_bytes,
            gpu=None,
            core_gflops=costs.CORE_GFLOPS,
        )
        if kind.gpu_speed:
            gflops = round(kind.gpu_speed * costs.H100_GFLOPS)
            abilities = replace(
                abilities, gpu=kind.name, gpu_gflops=gflops, gpu_memory_bytes=24 * GB
            )
        super().__init__(cluster, name, abilities, NEWEST, jobs)
        self.kind = kind
        self.disk = disk
        self.disk_floor_bytes = disk.settings.disk_floor_bytes
        self._is_ephemeral = kind.is_rented
        self._learning = learning
        self._recorder = recorder
        self._progress: dict[int, Progress] = {}

    def start_job(self, item: Item, claim: int) -> Job:
        protected = sum(job.slots for job in self.running if job.item.kind != "selfplay")
        total = self.abilities.slots
        slots = min(count_required_slots(item, total), total - protected)
        while self.count_free_slots() < slots:
            self.preempt_one()
        match item.payload:
            case SelfplayWork() as work:
                progress = self._plan_selfplay(item.config, work)
            case EvaluationWork() as work:
                progress = self._plan_match(item.config, work)
            case TrainingWork() as work:
                progress = self._plan_training(item, work, slots)
            case TransferWork():
                progress = Progress(Demand(costs.TRAINING_STARTUP_S), 1, 0.0)
        self._progress[item.id] = progress
        now = self.cluster.now
        return Job(item, claim, now, now + item.timeout_s, slots)

    def advance(self, step_s: float) -> None:
        """Do the work of the step that has just ended."""
        now = self.cluster.now
        self._progress = {job.item.id: self._progress[job.item.id] for job in self.running}
        active = [job for job in self.running if self._progress[job.item.id].wait_s < step_s]
        for progress in self._progress.values():
            progress.wait_s -= step_s
        # A job that starts or ends within the step leaves the GPU to the others meanwhile.
        remaining_s = step_s
        gpu_s = 0.0
        while remaining_s > 0:
            ready = [
                job for job in active if job.ends_at > now and self._is_ready(job, remaining_s)
            ]
            rates = compute_rates([self._progress[job.item.id].demand for job in ready])
            seconds = min(remaining_s, step_s / SUBSTEPS)
            remaining_s -= seconds
            for job, rate in zip(ready, rates, strict=True):
                gpu_s += self._work(job, rate, seconds)
        if self.kind.gpu_speed:
            self._recorder.record_gpu(gpu_s, step_s)
        for job in [job for job in self.running if job.item.kind == "selfplay"]:
            self._follow_model(job)
        self.disk_free_bytes = self.disk.free_bytes

    @property
    def has_gpu_job(self) -> bool:
        """Whether a running job uses the GPU, or is preparing to."""
        return any(self._progress[job.item.id].demand.gpu_s for job in self.running)

    def _is_ready(self, job: Job, remaining_s: float) -> bool:
        return -self._progress[job.item.id].wait_s >= remaining_s

    def _work(self, job: Job, rate: float, seconds: float) -> float:
        """Advance a job, and return the GPU time that it used."""
        progress = self._progress[job.item.id]
        positions = min(rate * seconds, progress.size - progress.done)
        progress.done += positions
        progress.active_s += seconds
        is_out_of_time = job.item.kind == "training" and progress.active_s >= MAX_TRAINING_S
        if progress.done >= progress.size or is_out_of_time:
            job.ends_at = self.cluster.now
        return positions * progress.demand.gpu_s

    def _is_gpu_model(self, name: str | None) -> bool:
        state = self.cluster.state
        model = state.models.rows.get(name or "")
        return model is not None and is_gpu_model(state, model)

    def _download(self, sha256: str, size: int) -> float:
        """Fetch a file unless it is stored, and return the time that this takes."""
        if not self.disk.store(sha256, size, self.cluster.now):
            return 0.0
        self._recorder.record_download(size)
        return FILE_REQUEST_S + size / self.kind.bytes_per_s

    def _download_model(self, name: str | None) -> float:
        model = self.cluster.state.models.rows.get(name or "")
        return 0.0 if model is None else self._download(model.sha256, model.provenance.bytes)

    def _build_inference(self, config: str, model: str | None, positions: int) -> Demand:
        game = costs.GAME_COSTS[config]
        if model is None or not self._is_gpu_model(model):
            return Demand(game.scout_us / 1e6)
        if not self.kind.gpu_speed:
            return Demand(_estimate_gpu_model_on_cpu_s(config))
        board = costs.get_board_cost(config)
        cpu_s = (game.lookahead_us + board.search_us) / 1e6
        return Demand(cpu_s, board.inference_us / 1e6 / self.kind.gpu_speed, positions, model)

    def _plan_selfplay(self, config: str, work: SelfplayWork) -> Progress:
        cost = BEST_FIRST_COST if work.rule == "best-first" else 1.0
        return Progress(
            demand=self._build_inference(config, work.weights, SELFPLAY_POSITIONS),
            size=cost * work.games * _count_evaluations(config, work.full_simulations),
            wait_s=costs.JOB_STARTUP_S + self._download_model(work.weights),
            model=work.weights,
            run_id=self.cluster.draw_hex(32),
            saved_at=self.cluster.now,
        )

    def _plan_match(self, config: str, work: EvaluationWork) -> Progress:
        parsed = Config.parse(config)
        games = len(work.task.games) if work.task else work.openings * parsed.players
        size = games * _count_evaluations(config, max(work.budgets))
        wait_s = costs.JOB_STARTUP_S + sum(
            map(self._download_model, (work.candidate, work.opponent))
        )
        if work.has_model_opponent:
            size += work.openings * costs.MOVES_PER_OPENING * work.budgets[1]
        large = [name for name in (work.candidate, work.opponent) if self._is_gpu_model(name)]
        if not large:
            return Progress(self._build_inference(config, None, 0), size, wait_s)
        # The players take turns, and a match's last games run alone.
        positions = max(1, min(games, MATCH_POSITIONS) // 3)
        demand = self._build_inference(config, large[0], positions)._replace(is_urgent=True)
        return Progress(demand, size * len(large) / 2, wait_s)

    def _plan_training(self, item: Item, work: TrainingWork, slots: int) -> Progress:
        cluster = self.cluster
        state = cluster.state
        config = item.config
        rows = state.shards.rows
        planned = [rows[sha256].facts for sha256 in work.shards if sha256 in rows]
        training = list_training_configs(state, self.name)
        free_memory = self.kind.memory_bytes - self.kind.cores * GB
        shards, replayed = self.disk.open_window(
            config, planned, training, free_memory, slots, cluster.now
        )
        self._recorder.record_window(item, shards, replayed)
        game = costs.GAME_COSTS[config]
        wait_s = costs.TRAINING_STARTUP_S + replayed * game.replay_us / 1e6 / slots
        wait_s += sum(self._download(shard.sha256, shard.bytes) for shard in shards)
        wait_s += self._download_model(work.parent)
        if work.parent is not None and work.parent_state is not None:
            size = state.models.rows[work.parent].provenance.bytes
            wait_s += self._download(work.parent_state, costs.OPTIMIZER_STATE_FACTOR * size)
        holders = ((shard.sha256, rows[shard.sha256].holders) for shard in shards)
        surplus = [
            it for it, nodes in holders if self.name not in nodes and len(nodes) < MAX_HOLDERS
        ]
        for batch in batch_hashes(surplus):
            self.propose(c.ReportFiles(node=self.name, has=batch))
        board = costs.get_board_cost(config)
        parent = state.models.rows.get(work.parent or "")
        preset = work.preset or find_preset(parent and architecture_name(parent))
        cost = SERVING_COSTS[Config.parse(config).board].get(preset, 1.0)
        cost *= costs.SERIAL_FRACTION + (1 - costs.SERIAL_FRACTION) / slots
        demand = Demand(cost * board.scout_training_us / 1e6)
        if item.needs.gflop and not self.kind.gpu_speed:
            demand = Demand(TRAINING_FLOPS_FACTOR * _estimate_gpu_model_on_cpu_s(config) / slots)
        elif item.needs.gflop:
            gpu_s = board.training_us / 1e6 / self.kind.gpu_speed
            loader_s = game.loader_us / 1e6 / max(1, slots - 1)
            demand = Demand(max(costs.GPU_STEP_S / work.batch_size, gpu_s, loader_s), gpu_s)
        return Progress(demand, work.max_reuse * work.new_rows, wait_s)

    def _follow_model(self, job: Job) -> None:
        """Write a self-play job's due shards, and switch it to the current model."""
        progress = self._progress[job.item.id]
        row = self.cluster.state.configs.rows[job.item.config]
        wanted = row.get_selfplay_model(has_gpu=bool(self.kind.gpu_speed))
        is_due = self.cluster.now - progress.saved_at >= MAX_SHARD_S
        self._write_shards(job, flush=is_due or wanted != progress.model)
        if self._is_gpu_model(wanted) != self._is_gpu_model(progress.model):
            job.ends_at = self.cluster.now
        elif wanted != progress.model:
            self._download_model(wanted)
            progress.model = wanted
            progress.demand = progress.demand._replace(model=wanted or "")

    def register_shards(self, job: Job) -> int:
        if job.item.kind != "selfplay":
            return 0
        self._write_shards(job, flush=True)
        return self._progress[job.item.id].saved_games

    def _write_shards(self, job: Job, *, flush: bool) -> None:
        progress = self._progress[job.item.id]
        work = job.item.payload
        assert isinstance(work, SelfplayWork), job
        game = costs.GAME_COSTS[job.item.config]
        full = min(work.games_per_shard, math.ceil(MAX_SHARD_CHOICES / game.choices / game.samples))
        finished = int(work.games * progress.done / progress.size + 1e-6)
        while (games := min(full, finished - progress.saved_games)) and (flush or games == full):
            self._write_shard(job, work, games)

    def _write_shard(self, job: Job, work: SelfplayWork, games: int) -> None:
        cluster = self.cluster
        config = job.item.config
        progress = self._progress[job.item.id]
        game = costs.GAME_COSTS[config]
        positions = progress.size * games / work.games
        cost_ms = compute_cost_ms(
            positions * progress.demand.seconds,
            positions * progress.demand.gpu_s,
            Slots(self.abilities.slots, threads=1),
            gpus=1,
        )
        shard = replace(
            self.jobs.play_shard(config, work, progress.run_id, progress.saved_games, games),
            source=progress.model or "untrained",
            bytes=games * game.samples * game.shard_bytes,
            decisions=games * game.decisions,
            full_rows=games * game.samples,
            steps=3 * games * game.decisions,
            cost_ms=cost_ms,
        )
        self.disk.store(shard.sha256, shard.bytes, cluster.now)
        self._recorder.record_shard(shard)
        self.report(c.RegisterShard(item=job.item.id, claim=job.claim, shard=shard))
        progress.saved_games += games
        progress.saved_at = cluster.now

    def train(self, item: Item, work: TrainingWork, seconds: float) -> Outcome:
        drawn = max(1, int(self._progress[item.id].done))
        outcome = self._learning.train(item.config, work, drawn, seconds)
        now = self.cluster.now
        self.disk.store(outcome.model, outcome.bytes, now)
        self.disk.store(outcome.state or "", costs.OPTIMIZER_STATE_FACTOR * outcome.bytes, now)
        self._recorder.record_training(seconds)
        return outcome


def _estimate_gpu_model_on_cpu_s(config: str) -> float:
    return costs.GPU_MODEL_CELL_S * Config.parse(config).board_spec.cells


def _count_evaluations(config: str, simulations: int) -> float:
    """Return the network evaluations of one game."""
    return costs.GAME_COSTS[config].evaluations * simulations / costs.MEASURED_SIMULATIONS
