"""The files in which self-play jobs save recent games for the node to serve.

A file is named `<config>-<Unix milliseconds>-<8 hex digits>`. It holds one line with a
`GameSummaryView`, followed by the compressed `GameView`, both as JSON. The summary's `id` is the
file name and its `node` is empty. Nodes send each other whole files, so decoding trusts nothing.
"""

import re
import zlib
from pathlib import Path
from typing import Final

import msgspec

from ringrift.base.config_names import count_players
from ringrift.wire.decoding import json_decoder
from ringrift.wire.games import GameStepView, GameSummaryView, GameView
from ringrift.wire.text import sanitize_json

DIRECTORY: Final = "recent-games"
"""The name of the directory, within the cache directory of a node's jobs."""
MAX_GAMES_PER_CONFIG: Final = 8
MAX_FILE_BYTES: Final = 500 * 1024
"""The size limit for a file, which must fit in a response to a peer query."""
MAX_SUMMARY_BYTES: Final = 1024
MAX_JSON_BYTES: Final = 2 << 20
"""The size limit for a decompressed game. Decoding holds the GIL, so it must be brief."""

NAME_PATTERN: Final = re.compile(
    r"(?P<config>(?:hex8|square8|square19|hexagonal)_[234]p)-(?P<at_ms>[0-9]{13})-[0-9a-f]{8}"
)
_MAX_CELLS, _MAX_COORDINATE, _MAX_TEXT_LENGTH = 1024, 32, 64


class GameFileError(ValueError):
    """A game is invalid or too large."""


def format_name(config: str, at: float, suffix: int) -> str:
    """Return the file name of a game that finished at Unix time `at`."""
    return f"{config}-{int(at * 1000):013d}-{suffix % 2**32:08x}"


def list_game_files(directory: Path) -> dict[str, list[tuple[float, Path]]]:
    """Return the (Unix time, path) of each configuration's games, newest first."""
    found: dict[str, list[tuple[float, Path]]] = {}
    for path in sorted(directory.glob("*"), reverse=True):
        if match := NAME_PATTERN.fullmatch(path.name):
            found.setdefault(match["config"], []).append((int(match["at_ms"]) / 1000, path))
    return found


def encode_game(game: GameView) -> bytes:
    """Return the contents of a game's file. Raise `GameFileError` if the game is too large."""
    body = msgspec.json.encode(game)
    content = msgspec.json.encode(game.summary) + b"\n" + zlib.compress(body)
    if len(body) > MAX_JSON_BYTES or len(content) > MAX_FILE_BYTES:
        raise GameFileError(f"a game of {len(game.steps)} moves exceeds the size limit")
    return content


def decode_summary(line: bytes) -> GameSummaryView:
    """Decode the first line of a file. Raise `GameFileError` if it is invalid."""
    if len(line) > MAX_SUMMARY_BYTES:
        raise GameFileError("the summary exceeds the size limit")
    try:
        summary = json_decoder(GameSummaryView).decode(sanitize_json(line))
    except (ValueError, RecursionError) as error:
        raise GameFileError("the summary is malformed") from error
    _check_summary(summary)
    return summary


def decode_game(content: bytes) -> GameView:
    """Decode a whole file. Raise `GameFileError` if it is invalid."""
    decompressor = zlib.decompressobj()
    try:
        body = decompressor.decompress(content.partition(b"\n")[2], MAX_JSON_BYTES)
        game = json_decoder(GameView).decode(sanitize_json(body))
    except (zlib.error, ValueError, RecursionError) as error:
        raise GameFileError("the game is malformed or too large") from error
    _check_summary(game.summary)
    is_valid = (
        decompressor.eof
        and game.summary.config.endswith(f"_{game.players}p")
        and game.summary.moves == len(game.steps)
        and min(game.rings_to_win, game.territory_to_win) > 0
        and 0 < len(game.cells) <= _MAX_CELLS
        and all(max(abs(x), abs(y)) <= _MAX_COORDINATE for x, y in game.cells)
        and all(_is_valid_step(step, game) for step in game.steps)
    )
    if not is_valid:
        raise GameFileError("the game is incomplete or has values that are out of range")
    return game


def _check_summary(summary: GameSummaryView) -> None:
    match = NAME_PATTERN.fullmatch(summary.id)
    texts = (summary.model or "", summary.player, summary.ending)
    is_valid = (
        match is not None
        and summary.config == match["config"]
        and summary.at >= 0
        and 0 <= summary.moves <= MAX_JSON_BYTES
        and (summary.winner is None or 0 <= summary.winner < count_players(summary.config))
        and max(map(len, texts)) <= _MAX_TEXT_LENGTH
    )
    if not is_valid:
        raise GameFileError("the summary has values that are out of range")


def _is_valid_step(step: GameStepView, game: GameView) -> bool:
    seats = (step.seat, *(change.seat for change in step.changes))
    cells = (step.origin or 0, step.target or 0, *(change.cell for change in step.changes))
    texts = (step.move, *(candidate.move for candidate in step.candidates))
    shares = (*(step.values or ()), *(candidate.policy for candidate in step.candidates))
    return (
        all(0 <= seat < game.players for seat in seats)
        and all(0 <= cell < len(game.cells) for cell in cells)
        and all(0 <= share <= 1 for share in shares)
        and max(map(len, texts)) <= _MAX_TEXT_LENGTH
        and len(step.eliminated) == len(step.territory) == game.players
        and (step.values is None or len(step.values) == game.players)
    )
