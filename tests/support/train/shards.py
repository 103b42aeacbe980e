"""Game records that are played without search, and their shard headers."""

from collections.abc import Callable

import numpy as np

from ringrift.engine.baselines import random_choice
from ringrift.engine.config import Config
from ringrift.engine.heuristic import heuristic_choice
from ringrift.engine.kernels import action_index, new_scratch, next_choice_for_move, ranking
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import PART, SEAT, WINNER, new_state, tables_for
from ringrift.train.data.replay import Referee
from ringrift.train.data.shards import DecisionRow, GameRecord, ShardFile, ShardHeader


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
