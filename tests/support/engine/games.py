"""Recorded games, seeded random games and shared assertions for the engine tests."""

import gzip
import json
from collections import Counter
from collections.abc import Iterator
from hashlib import sha256
from typing import Any

import numpy as np

from ringrift.engine.kernels import (
    Scratch,
    action_index,
    apply_move,
    choose,
    legal_moves,
    list_choices,
    new_scratch,
    position_hash,
    ranking,
    transform_choice,
    transform_row,
    write_planes,
)
from ringrift.engine.kernels.symmetry import Symmetries
from ringrift.engine.moves import REGION, move_kind
from ringrift.engine.notation import format_legal_moves, format_state, parse_state
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import PART, Row, Tables, new_state
from tests.support.paths import ROOT

DATA = ROOT / "tests/engine/data"


def subset_games() -> list[dict[str, Any]]:
    """Load the recorded games bundled with the test suite."""
    with gzip.open(DATA / "corpus-subset.jsonl.gz", "rt") as lines:
        return [json.loads(line) for line in lines]


def load_vectors() -> list[dict[str, Any]]:
    """Load the contract test vectors that have a usable position."""
    with gzip.open(DATA / "vectors.jsonl.gz", "rt") as lines:
        records = [json.loads(line) for line in lines]
    return [record for record in records if record["status"] != "unusable"]


def random_game(t: Tables, seed: int, start: Row | None = None) -> Iterator[tuple[Row, list[int]]]:
    """Yield every position of a random game, including the last, with its legal move codes.

    The same array is yielded each time, so copy it to keep a position.
    """
    s = new_state(t) if start is None else start.copy()
    scratch = new_scratch(t)
    rng = seed_rng(seed)
    while True:
        n = legal_moves(t, s, scratch.moves, scratch)
        codes: list[int] = scratch.moves[:n].tolist()
        yield s, codes
        if not codes:
            return
        apply_move(t, s, codes[randbelow(rng, n)], scratch)


def replay(game: dict[str, Any]) -> Iterator[tuple[Tables, Row, dict[str, int], Scratch]]:
    """Yield the position and legal moves before each move of a recorded game."""
    rules = game["rules"]
    t, s = parse_state(
        game["init"], rings_per_player=rules["ringsPerPlayer"], lps_rounds=rules["lpsRounds"]
    )
    scratch = new_scratch(t)
    for step in game["steps"]:
        legal = format_legal_moves(t, s, scratch)
        yield t, s, legal, scratch
        apply_move(t, s, legal[step["m"]], scratch)


_SCRATCHES: dict[int, tuple[Tables, Scratch]] = {}


def get_scratch(t: Tables) -> Scratch:
    """Return cached scratch buffers, because allocation is slower than most kernels."""
    if id(t) not in _SCRATCHES:
        _SCRATCHES[id(t)] = (t, new_scratch(t))  # keep `t` alive so that its id is not reused
    return _SCRATCHES[id(t)][1]


def get_choices(t: Tables, s: Row) -> list[int]:
    scratch = get_scratch(t)
    return scratch.moves[: list_choices(t, s, scratch.moves, scratch)].tolist()


def transform_position(t: Tables, y: Symmetries, k: int, s: Row) -> Row:
    out = np.zeros_like(s)
    transform_row(t, y, k, s, out)
    return out


def encode_planes(t: Tables, s: Row) -> np.ndarray:
    out = np.zeros((t.planes, t.height * t.width), dtype=np.float32)
    write_planes(t, s, out.reshape(t.planes, t.height, t.width), get_scratch(t))
    return out[:, t.grid]


def apply_choice(t: Tables, s: Row, choice: int) -> Row:
    row = s.copy()
    choose(t, row, choice, get_scratch(t))
    return row


def assert_symmetries_commute(
    t: Tables, y: Symmetries, s: Row, ks: range, seen: Counter[str]
) -> None:
    """Assert that symmetries commute with move generation, encoding and move application.

    `seen` counts the matches and the known asymmetries in the rules (see `Symmetries`).
    """
    choices, planes = get_choices(t, s), encode_planes(t, s)
    scratch = new_scratch(t)
    for k in ks:
        transformed = transform_position(t, y, k, s)
        images = [transform_choice(t, y, k, s, choice, scratch) for choice in choices]
        # A symmetry can change which of two equally long runs is on the earlier axis.
        ties = s[PART] != 0 and sorted(images) != sorted(get_choices(t, transformed))
        if ties:
            seen["axis tie-break"] += 1
            continue
        assert sorted(images) == sorted(get_choices(t, transformed))
        indices = [int(action_index(t, transformed, choice)) for choice in images]
        assert len(set(indices)) == len(indices)
        expected_planes = np.zeros_like(planes)
        expected_planes[:, y.cell[k]] = planes
        assert np.array_equal(encode_planes(t, transformed), expected_planes)
        for choice, mapped in zip(choices, images, strict=True):
            one, other = (
                transform_position(t, y, k, apply_choice(t, s, choice)),
                apply_choice(t, transformed, mapped),
            )
            same = position_hash(t, one) == position_hash(t, other)
            # Formatting is slow, and identical rows have the same text.
            if one[PART] == 0 and not (same and np.array_equal(one, other)):
                assert same == (format_state(t, one) == format_state(t, other))
            if same:
                seen["equal"] += 1
            elif move_kind(choice) == REGION and not y.exact[k]:
                seen["asymmetric border"] += 1
            else:
                # This completes a recovery, and the axis tie-break selected a different run.
                assert s[PART] != 0, format_state(t, s)
                seen["axis tie-break"] += 1


def kernel_digest(max_games: int, max_steps: int) -> str:
    """Hash the positions, moves, indices, planes and ranks of the shortest recorded games."""
    games = sorted(subset_games(), key=lambda game: (game["n_steps"], game["id"]))
    digest = sha256()
    for game in [g for g in games if g["n_steps"] <= max_steps][:max_games]:
        for t, s, legal, scratch in replay(game):
            planes = np.empty((t.planes, t.height, t.width), dtype=np.float32)
            write_planes(t, s, planes, scratch)
            indices = [int(action_index(t, s, code)) for code in legal.values()]
            digest.update(s.tobytes() + planes.tobytes() + repr((legal, indices)).encode())
        ranks = np.zeros(t.players, dtype=np.int64)
        ranking(t, s, ranks)
        digest.update(s.tobytes() + ranks.tobytes())
    return digest.hexdigest()


if __name__ == "__main__":
    import sys

    print(kernel_digest(int(sys.argv[1]), int(sys.argv[2])))
