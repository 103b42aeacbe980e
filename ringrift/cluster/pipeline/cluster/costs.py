"""Estimate what work costs: the compute and GPU memory of large models, and the time of games.

Nodes measure their own speed at startup. The state machine compares the two when a node claims
work (`state.capacity`). Work with small models carries no estimate, because any node can finish it.
"""

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.devices import has_gpu_node
from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.state.capacity import compute_gflop_limit, find_missing_capability
from ringrift.cluster.state.commands import AddWork, Command
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, Kind, Needs, SelfplayWork, TrainingWork
from ringrift.engine.config import Config
from ringrift.wire.presets import LARGE_MODEL_BYTES, PARAMETERS, TRAINING_FLOPS_FACTOR

CUDA_CONTEXT_BYTES: Final = 1_000_000_000
"""GPU memory that a process uses before it loads a model, rounded up."""
TRAINING_WEIGHT_COPIES: Final = 6
"""Weights, their average, gradients, two Adam moments and the buffer for combining gradients."""
MIN_MICRO_BATCH: Final = 16
"""A job splits a batch that does not fit, so it needs memory for only this many samples."""
ACTIVATION_BYTES_PER_CELL: Final = 1 / 90
"""Training activations per sample, cell and parameter, as estimated for `v3`."""
_BYTES_PER_PARAMETER: Final = 4
MAX_TIMED_ITEMS: Final = 500
"""Finished items per configuration from which the time per game is estimated."""
PRICED_SHARDS: Final = 20
"""The newest shards from which the cost of a game is estimated."""


def _estimate_gflop(config: str, parameters: float, positions: float) -> int:
    """Count one multiply-add per parameter and cell."""
    return round(2 * parameters * Config.parse(config).board_spec.cells * positions / 1e9)


def _list_abilities(state: ClusterState, unreachable: AbstractSet[str]) -> Iterator[Abilities]:
    for row in state.members.nodes():
        if row.is_schedulable and row.id not in unreachable and row.boot_record is not None:
            yield row.boot_record.abilities


def has_capable_node(
    state: ClusterState, kind: Kind, needs: Needs, timeout_s: int, unreachable: AbstractSet[str]
) -> bool:
    """Return whether a reachable node meets an item's requirements."""
    return any(
        find_missing_capability(abilities, kind, needs, timeout_s) is None
        for abilities in _list_abilities(state, unreachable)
    )


def size_training_job(state: ClusterState, item: AddWork, unreachable: AbstractSet[str]) -> AddWork:
    """Add a job's cost to its needs, and reduce its samples to what the fastest node can finish."""
    work = item.payload
    assert isinstance(work, TrainingWork)
    parent = state.models.rows.get(work.parent or "")
    parameters = (
        PARAMETERS[work.preset or "tiny"]
        if parent is None or work.preset
        else parent.provenance.bytes / _BYTES_PER_PARAMETER
    )
    if parameters * _BYTES_PER_PARAMETER < LARGE_MODEL_BYTES:
        return item
    cells = Config.parse(item.config).board_spec.cells
    per_parameter = TRAINING_WEIGHT_COPIES * _BYTES_PER_PARAMETER
    per_parameter += MIN_MICRO_BATCH * cells * ACTIVATION_BYTES_PER_CELL
    memory_bytes = CUDA_CONTEXT_BYTES + round(parameters * per_parameter)
    needs = replace(item.needs, gflop=0, gpu_memory_bytes=memory_bytes)
    limits = [
        compute_gflop_limit(abilities, "training", item.timeout_s)
        for abilities in _list_abilities(state, unreachable)
        if find_missing_capability(abilities, "training", needs, item.timeout_s) is None
    ]
    passes = TRAINING_FLOPS_FACTOR * work.max_reuse * work.new_rows
    gflop = _estimate_gflop(item.config, parameters, passes)
    if limits and gflop > max(limits):
        work = replace(work, max_reuse=work.max_reuse * max(limits) / gflop)
        gflop = int(max(limits))
    return replace(item, payload=work, needs=replace(needs, gflop=gflop))


def size_match(state: ClusterState, item: AddWork, unreachable: AbstractSet[str]) -> AddWork:
    """Add a match's cost to its needs. A match with a GPU model prefers a GPU node."""
    work = item.payload
    config = item.config
    assert isinstance(work, EvaluationWork)
    candidate, opponent = (state.models.rows.get(name) for name in (work.candidate, work.opponent))
    models = [model for model in (candidate, opponent) if model is not None]
    prefers_gpu = any(is_gpu_model(state, model) for model in models)
    size = [0 if model is None else model.provenance.bytes for model in (candidate, opponent)]
    if not (prefers_gpu or max(size) >= LARGE_MODEL_BYTES):
        return item
    parsed = Config.parse(config)
    totals = state.shards.selfplay_totals_for(config)
    decisions = totals.decisions / totals.games if totals.games else parsed.board_spec.cells
    # In each opening's games, the candidate takes every seat once and the opponent the others.
    own, others = work.budgets
    parameters = (own * size[0] + (parsed.players - 1) * others * size[1]) / _BYTES_PER_PARAMETER
    needs = Needs(
        gpu=prefers_gpu and has_gpu_node(state, "evaluation", unreachable),
        gflop=_estimate_gflop(config, parameters, work.openings * decisions),
        gpu_memory_bytes=CUDA_CONTEXT_BYTES + 2 * sum(size),
    )
    return replace(item, needs=needs)


def place_matches(
    state: ClusterState, commands: Iterable[Command], unreachable: AbstractSet[str]
) -> list[Command]:
    """Size the matches among `commands`, and omit those that no reachable node could finish."""
    placed: list[Command] = []
    for command in commands:
        if isinstance(command, AddWork):
            command = size_match(state, command, unreachable)
            if command.needs != Needs() and not has_capable_node(
                state, "evaluation", command.needs, command.timeout_s, unreachable
            ):
                continue
        placed.append(command)
    return placed


def estimate_simulation_cost_s(state: ClusterState, config: str) -> float:
    """Return the cost of a recent game per simulation of its budget, or 0 if it is not recorded.

    The search budget changes with the throughput, so a cost per game would soon be outdated.
    """
    cost_ms = simulations = 0
    for shard in islice(state.shards.newest_first(config, archive=False), PRICED_SHARDS):
        item = state.work.rows.get(shard.item)
        if shard.facts.cost_ms and item is not None and isinstance(item.payload, SelfplayWork):
            cost_ms += shard.facts.cost_ms
            simulations += shard.facts.games * item.payload.full_simulations
    return cost_ms / 1000 / simulations if simulations else 0.0


def estimate_seconds_per_game(state: ClusterState, configs: Iterable[str]) -> dict[str, float]:
    """Estimate the slot time per game from the completed self-play items in the state.

    Only recent items with the latest search budget count.
    """
    estimates: dict[str, float] = {}
    for config in configs:
        finished = islice(state.work.finished("selfplay", config), MAX_TIMED_ITEMS)
        completed = [item for item in finished if item.state == "completed"]
        milliseconds = games = 0
        newest = None
        for item in sorted(completed, key=lambda item: item.id):
            if item.outcome is not None:
                work = item.payload
                assert isinstance(work, SelfplayWork), work
                search = work.full_simulations, work.cheap_simulations, work.full_fraction
                if search != newest:
                    newest = search
                    milliseconds = 0
                    games = 0
                milliseconds += item.duration_ms
                games += item.outcome.games
        if games and milliseconds:
            estimates[config] = milliseconds / games / 1000
    return estimates
