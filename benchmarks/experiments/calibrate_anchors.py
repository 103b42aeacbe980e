"""Play the matches that place the rating anchors on each game configuration's Elo scale.

    python -m benchmarks.experiments.calibrate_anchors --out FILE [--config hex8_2p]

An interrupted run continues from FILE. A game depends only on its players and opening, so a
complete run reproduces `ringrift/builtin/anchors/calibration.jsonl`, except where another CPU's
rounding changes a move. Takes about 12 minutes on one core.

With `--builtin`, play each built-in model against the strongest calibrated anchor instead. Repeat
that for `ringrift/builtin/anchors/builtin.jsonl` whenever a built-in model is replaced.
"""

import argparse
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec
import torch

from ringrift.builtin import get_model_path
from ringrift.builtin.ladder import ANCHOR_SIMULATIONS, CalibrationMatch, read_calibration
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.state import tables_for
from ringrift.train.base.artifacts import write_file
from ringrift.train.base.context import derive_seed
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.games.match import play_match
from ringrift.train.games.player import Player, baseline, match_player
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network.weights import load_weights

PAIRS = (
    ("anchor-2", "heuristic-2"),
    ("anchor-8", "heuristic-2"),
    ("anchor-8", "anchor-2"),
    ("anchor-32", "anchor-8"),
)
GAMES = {
    "hex8_2p": (360, 240, 240, 180),
    "hex8": (240, 120, 180, 120),
    "square8": (240, 120, 180, 120),
    "square19": (0, 60, 0, 0),
    "hexagonal": (0, 24, 0, 0),
}
"""Games for each of `PAIRS`, by configuration or else by board. Large boards cost far more."""
BUILTIN_GAMES_FACTOR = 5
"""A built-in model needs a narrower margin than an anchor, to rate above its predecessor."""
GAMES_PER_CHUNK = 24

Key = tuple[str, str, str]


def create_lone_player(config: Config, played: CalibrationMatch) -> Player:
    """Create an anchor, or the built-in model with the default budget of rating matches."""
    tables = tables_for(config)
    if played.lone in ANCHOR_SIMULATIONS:
        return baseline(played.lone, tables)
    _, network = load_weights(get_model_path(config.name), config, None)
    evaluator = Evaluator(network.eval(), "float32", "cpu")
    return match_player(tables, evaluator, ANCHOR_SIMULATIONS[played.others], slots=GAMES_PER_CHUNK)


def list_pairs(config: Config, *, builtin: bool) -> list[tuple[tuple[str, str], int]]:
    """Return the pairs of players, each with its number of games."""
    pairs = list(zip(PAIRS, GAMES.get(config.name) or GAMES[config.board], strict=True))
    if not builtin:
        return [*pairs]
    (anchor, _), games = next(pair for pair in reversed(pairs) if pair[1])
    model = inspect_model_file(get_model_path(config.name)).sha256
    return [((model, anchor), BUILTIN_GAMES_FACTOR * games)]


def play_chunk(config: Config, played: CalibrationMatch, games: int) -> CalibrationMatch:
    """Return a match that is extended by its next openings."""
    tables = tables_for(config)
    match = play_match(
        tables,
        create_lone_player(config, played),
        baseline(played.others, tables),
        seed=derive_seed("calibration", played.lone, played.others),
        openings=games // config.players,
        first_opening=sum(played.histogram),
        stopping=lambda: False,
        progress=lambda games, decisions: None,
        concurrent_games=32,
    )
    assert match is not None
    histogram = tuple(map(sum, zip(played.histogram, match.histogram, strict=True)))
    return msgspec.structs.replace(played, histogram=histogram)


def save(out: Path, matches: dict[Key, CalibrationMatch]) -> None:
    """Write each game configuration's matches in the order in which they began."""
    lines = msgspec.json.Encoder().encode_lines(sorted(matches.values(), key=lambda it: it.config))
    write_file(out, lambda file: file.write(lines))


def calibrate(out: Path, configs: Sequence[Config], *, builtin: bool = False) -> None:
    """Play the missing games, and save the results after each chunk."""
    known = read_calibration(out) if out.exists() else []
    matches = {(match.config, match.lone, match.others): match for match in known}
    for config in configs:
        for pair, total in list_pairs(config, builtin=builtin):
            key = (config.name, *pair)
            match = matches.get(key, CalibrationMatch(*key, (0,) * (config.players + 1)))
            started = time.process_time()
            while (missing := total - config.players * sum(match.histogram)) > 0:
                match = play_chunk(config, match, min(missing, GAMES_PER_CHUNK))
                matches[key] = match
                save(out, matches)
            if total:
                cpu_s = time.process_time() - started
                print(*key, match.histogram, f"{cpu_s:.0f} CPU seconds", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="the file to write or continue")
    parser.add_argument(
        "--config",
        action="append",
        choices=[config.name for config in CONFIGS],
        help="a game configuration, repeatable; default: all",
    )
    parser.add_argument("--builtin", action="store_true", help="rate the built-in models")
    options = parser.parse_args()
    torch.set_num_threads(1)
    configs = [Config.parse(name) for name in options.config or ()] or CONFIGS
    calibrate(options.out, configs, builtin=options.builtin)


if __name__ == "__main__":
    main()
