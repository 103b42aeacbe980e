"""Measure search overhead per simulation and inference throughput during self-play.

    python -m benchmarks.search [CONFIG ...]

Run it on an idle core. The default is all 12 configurations. Columns:

- us/sim: microseconds per simulation, excluding inference.
- sym: the same with a random symmetry applied to each leaf.
- evals/sim: evaluations per simulation with an untrained network. Without subtree reuse and proven
  results, there would be one per simulation plus one per root.
- raw, selfplay: evaluations/s at batch size 64, in isolation and during self-play.

Each result is the best of several interleaved CPU-time windows, since noise only slows a window.
"""

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.rng import Rng, seed_rng, uniform
from ringrift.engine.state import TURN, Row, Tables, new_state, tables_for
from ringrift.train.data.replay import Referee, play_random_turns
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator

SLOTS = 64
FULL, CHEAP = Budget(32, 16), Budget(8, 8)
FULL_FRACTION = 0.25
SAMPLED_TURNS = 2
MAX_OPENING_TURNS = 36
WINDOWS = 12
WINDOW_S = 0.2
WARMUP_STEPS = 40
# Simulations are counted when a search finishes, so unfinished searches skew smaller totals.
MIN_SIMULATIONS = 100 * SLOTS


class ConstantEvaluator:
    """An evaluator that returns precomputed random logits and uniform values."""

    def __init__(self, tables: Tables) -> None:
        rng = np.random.default_rng(0)
        self._logits = rng.normal(size=(SLOTS, tables.actions)).astype(np.float32)
        self._values = np.full((SLOTS, tables.players), 1 / tables.players, dtype=np.float32)

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        return self._logits[: len(planes)], self._values[: len(planes)]


@dataclass(slots=True)
class Game:
    number: int
    rng: Rng
    state: Row


class Selfplay:
    """An endless self-play loop that records no games."""

    def __init__(self, tables: Tables, evaluator: SearchEvaluator, *, symmetric: bool) -> None:
        self.search = Search(
            tables, evaluator, slots=SLOTS, simulations=FULL.simulations, symmetric=symmetric
        )
        self._tables = tables
        self._referee = Referee(tables)
        self._games_started = 0
        # The first games open with random turns, so that all stages of a game are measured.
        self._games = [self._new_game(MAX_OPENING_TURNS * i // SLOTS) for i in range(SLOTS)]
        for slot in range(SLOTS):
            self._start_search(slot)

    def step(self) -> None:
        for slot in self.search.step():
            game = self._games[slot]
            choice = self._choose_move(game, self.search.result(slot))
            if len(self._referee.play(game.state, choice)[0]) == 0:
                self._games[slot] = self._new_game()
            self._start_search(slot)

    def _new_game(self, turns: int = 0) -> Game:
        state = new_state(self._tables)
        self._games_started += 1
        rng = seed_rng(self._games_started)
        legal, _ = play_random_turns(self._referee, state, turns, rng)
        return Game(self._games_started, rng, state) if len(legal) > 0 else self._new_game()

    def _start_search(self, slot: int) -> None:
        game = self._games[slot]
        full = uniform(game.rng) < FULL_FRACTION
        budget, rng = (FULL, game.rng) if full else (CHEAP, None)
        self.search.begin(slot, game.state, budget, rng, salt=game.number)

    def _choose_move(self, game: Game, decision: Decision) -> int:
        if game.state[TURN] > SAMPLED_TURNS * self._tables.players:
            return int(decision.moves[decision.winner])
        return int(decision.moves[np.searchsorted(np.cumsum(decision.policy), uniform(game.rng))])


def measure_rate(step: Callable[[], None], count: Callable[[], int]) -> float:
    """Return events per CPU second over one window."""
    before, start = count(), time.process_time()
    while (seconds := time.process_time() - start) < WINDOW_S:
        step()
    return (count() - before) / seconds


def measure_best_rates(*workloads: tuple[Callable[[], None], Callable[[], int]]) -> list[float]:
    """Return each workload's best rate over interleaved windows."""
    rounds = [[measure_rate(*workload) for workload in workloads] for _ in range(WINDOWS)]
    return [max(column) for column in zip(*rounds, strict=True)]


def measure_overhead(tables: Tables) -> list[float]:
    """Return microseconds per simulation excluding inference, without and with symmetries."""
    plays = [Selfplay(tables, ConstantEvaluator(tables), symmetric=s) for s in (False, True)]
    for play in plays:
        for _ in range(WARMUP_STEPS):
            play.step()
    rates = measure_best_rates(*((p.step, lambda p=p: p.search.simulations) for p in plays))
    return [1e6 / r for r in rates]


def measure_throughput(config: Config, tables: Tables) -> tuple[str, float, float]:
    """Return formatted evaluations per simulation, then raw and self-play evaluations/s."""
    network = load_evaluator(config, None, seed=0)
    play = Selfplay(tables, network, symmetric=False)
    for _ in range(WARMUP_STEPS):
        play.step()
    planes = np.zeros((SLOTS, tables.planes, tables.height, tables.width), dtype=np.float32)
    evaluated = 0

    def evaluate_batch() -> None:
        nonlocal evaluated
        network.evaluate_wanted(planes, np.arange(0, SLOTS * tables.actions, 100))
        evaluated += SLOTS

    search = play.search
    evaluations, simulations = search.evaluations, search.simulations
    raw, selfplay = measure_best_rates(
        (evaluate_batch, lambda: evaluated), (play.step, lambda: search.evaluations)
    )
    completed = search.simulations - simulations
    if completed < MIN_SIMULATIONS:
        return "unknown", raw, selfplay
    return f"{(search.evaluations - evaluations) / completed:.2f}", raw, selfplay


def main(names: list[str]) -> None:
    torch.set_num_threads(1)
    print("config         us/sim    sym  evals/sim     raw  selfplay  ratio")
    for config in (Config.parse(name) for name in names) if names else CONFIGS:
        tables = tables_for(config)
        plain, symmetric = measure_overhead(tables)
        evals_per_sim, raw, selfplay = measure_throughput(config, tables)
        print(
            f"{config.name:14} {plain:6.1f} {symmetric:6.1f} {evals_per_sim:>10} "
            f"{raw:7.0f} {selfplay:9.0f}"
            f" {selfplay / raw:6.1%}",
            flush=True,
        )


if __name__ == "__main__":
    main(sys.argv[1:])
