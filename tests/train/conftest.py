"""Fixtures for shards of games played without search, and a fork server for fast job starts."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pytest

from ringrift.engine.baselines import random_choice
from ringrift.engine.config import Config
from ringrift.engine.heuristic import heuristic_choice
from ringrift.engine.kernels import action_index, new_scratch, next_choice_for_move, ranking
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import PART, SEAT, WINNER, new_state, tables_for
from ringrift.node.worker.forkserver import SOCKET
from ringrift.train.data.replay import Referee
from ringrift.train.data.shards import DecisionRow, GameRecord, ShardFile, ShardHeader, write_shard


def play_record(config: Config, number: int, seed: int, *, heuristic_seat: int = 0) -> GameRecord:
    """Play the heuristic against random players, using its choices as the policy targets.

    Every fourth decision is marked as a full search. Root values equal the game's outcome.
    """
    t = tables_for(config)
    scratch, rng, referee = new_scratch(t), seed_rng(seed), Referee(t)
    state = new_state(t)
    moves: list[int] = []
    pending: list[tuple[int, int, list[int], int]] = []
    heuristic_move = taken = part = 0
    choices, played = referee.apply_forced_moves(state)
    while True:
        moves += played
        if len(choices) == 0:
            break
        if state[PART] == 0:
            legal = referee.legal_moves(state)
            heuristic_move = int(legal[heuristic_choice(t, state, legal, len(legal), scratch, rng)])
            taken = heuristic_move
            if int(state[SEAT]) != heuristic_seat:
                taken = int(legal[random_choice(t, state, legal, len(legal), rng)])
        codes: list[int] = choices.tolist()
        preferred = next_choice_for_move(t, state, heuristic_move)
        actions = [int(action_index(t, state, code)) for code in codes]
        pending.append(
            (len(moves), part, actions, codes.index(preferred) if preferred in codes else 0)
        )
        choices, played = referee.play(state, next_choice_for_move(t, state, taken))
        part = part + 1 if state[PART] != 0 else 0
    texts, _ = referee.format_moves(new_state(t), moves)
    winner = int(state[WINNER])
    ranks = np.zeros(t.players, np.int64)
    ranking(t, state, ranks)
    values = np.eye(t.players, dtype=np.float32)[winner]
    rows = tuple(
        DecisionRow(
            step,
            i % 4 == 0,
            np.array(actions, np.int32),
            (0.2 / len(actions) + 0.8 * (np.arange(len(actions)) == preferred)).astype(np.float16),
            np.ones(len(actions), np.int32),
            values,
            values,
            8,
            part,
        )
        for i, (step, part, actions, preferred) in enumerate(pending)
    )
    ranked = tuple(ranks.tolist())
    return GameRecord(number, texts, winner, ranked, rows, number, ("untrained",), 0)


def shard_header(config: str, first_game: int, games: int, run_id: str = "0" * 32) -> ShardHeader:
    return ShardHeader(
        config=config,
        run_id=run_id,
        first_game=first_game,
        games=games,
        source="untrained",
        full_simulations=8,
        full_considered=4,
        cheap_simulations=8,
        cheap_considered=4,
        full_fraction=0.25,
    )


MakeShard = Callable[..., ShardFile]


@pytest.fixture(scope="session")
def make_shard() -> MakeShard:
    """Return a factory that plays games and writes them to a shard."""

    def make(
        directory: Path, config: str = "hex8_2p", first_game: int = 0, games: int = 4
    ) -> ShardFile:
        parsed = Config.parse(config)
        numbers = range(first_game, first_game + games)
        records = [
            play_record(parsed, n, seed=1000 + n, heuristic_seat=n % parsed.players)
            for n in numbers
        ]
        return write_shard(directory, shard_header(config, first_game, games), records)

    return make


@pytest.fixture(scope="session")
def forkserver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Start a fork server and yield the directory that contains its socket."""
    directory = tmp_path_factory.mktemp("work")
    process = subprocess.Popen(
        [sys.executable, "-m", "ringrift.train.runner.forkserver", SOCKET],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=directory,
    )
    assert process.stdin is not None and process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    yield directory
    process.stdin.close()
    assert process.wait(240.0) == 0
    process.stdout.close()
    assert not (directory / SOCKET).exists()
