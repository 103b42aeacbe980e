"""Raw results of matches as JSON lines, and every figure that is stated about them.

A file named `matches.jsonl`, or ending in `.matches.jsonl`, holds one `RawMatch` a line: enough to
compute scores, bounds and ratings from, and to play the match again. The `summary.json` of a folder
states all figures of the raw files in and below it; `summarise` computes them, and `compare` holds
them against the stated ones, so that nobody has to take a figure on trust.
"""

import hashlib
import json
import math
import os
import re
import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal, cast

import msgspec

from ringrift.bounded import MIB, open_bounded
from ringrift.engine.config import Config
from ringrift.engine.terminal.textfile import json_lines, open_text
from ringrift.train.base.artifacts import create_directory, fsync_path
from ringrift.train.stats.rating import (
    Match,
    Rating,
    Score,
    build_histogram,
    check_diversity,
    confidence_interval,
    fit_ratings,
    head_to_head_difference,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import EvaluationDone

NO_SEARCH = "none"

_WHO = re.compile(r"[0-9a-f]{64}|[a-z]+(-[a-z0-9]+)*-[0-9]+(v[0-9]+)?")
_SEARCH = re.compile(r"none|[0-9a-f]{12}")


@dataclass(frozen=True, slots=True, order=True)
class RatedPlayer:
    """`config` as in "hex8_2p"; `who`: sha256 of weights, or a baseline's name with version, as in
    "heuristic-2"; `search`: the hash of its settings (`search_hash`), NO_SEARCH for a baseline.

    Raises ValueError on anything else.
    """

    config: str
    who: str
    search: str = NO_SEARCH

    def __post_init__(self) -> None:
        Config.parse(self.config)
        if not _WHO.fullmatch(self.who):
            raise ValueError(
                f"player {self.who!r} is neither the sha256 of weights nor a baseline with its "
                "version, as in heuristic-2."
            )
        if not _SEARCH.fullmatch(self.search):
            raise ValueError(
                f"search {self.search!r} is neither {NO_SEARCH!r} nor 12 digits of a hash."
            )

    @property
    def text(self) -> str:
        """`config/who/search`, unique to this player."""
        return f"{self.config}/{self.who}/{self.search}"

    @staticmethod
    def parse(text: str) -> "RatedPlayer":
        """The player with that text. Raises ValueError when there is none."""
        parts = text.split("/")
        if len(parts) != 3:
            raise ValueError(f"player {text!r} must be config/who/search.")
        return RatedPlayer(*parts)


def search_hash(settings: Mapping[str, int | float | str | bool]) -> str:
    """12 hex digits that change with any setting of a search, and not with their order."""
    text = json.dumps(dict(settings), sort_keys=True, separators=(",", ":"), allow_nan=False)
    return hashlib.sha256(text.encode()).hexdigest()[:12]


MAX_FILE_BYTES = 64 * MIB
SUMMARY = "summary.json"
_RAW = "matches.jsonl"
_RELATIVE, _ABSOLUTE = 1e-6, 1e-9

Hash64 = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{16}$")]
Setting = int | float | str | bool


class ResultsError(ValueError):
    """A results file that cannot be used: one sentence that names the file and the line."""


class RawMatch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A match as it was played; fields as in `EvaluationDone`, players as `RatedPlayer.text`.

    `lone` sat alone against copies of `others`. `searches` holds the settings behind each search
    hash of the two players. `judge` is the sha256 of the network that chose the openings.
    """

    lone: str
    others: str
    searches: dict[str, dict[str, Setting]]
    seed: str
    first_opening: int
    judge: str | None
    openings: tuple[Hash64, ...]
    blocks: tuple[int, ...]
    finals: tuple[tuple[Hash64, ...], ...]
    early: bool
    commit: str
    seconds: float
    version: Literal[1] = 1

    def __post_init__(self) -> None:
        lone, others = RatedPlayer.parse(self.lone), RatedPlayer.parse(self.others)
        if lone == others or lone.config != others.config:
            raise ValueError("lone and others must be two players of one config")
        for player in (lone, others):
            settings = self.searches.get(player.search)
            if player.search != NO_SEARCH and (
                settings is None or search_hash(settings) != player.search
            ):
                raise ValueError(f"searches must hold the settings behind {player.search}")
        seats = Config.parse(lone.config).players
        if not len(self.blocks) == len(self.openings) == len(self.finals) > 0:
            raise ValueError("blocks, openings and finals must have one entry an opening")
        if any(len(games) != seats for games in self.finals):
            raise ValueError(f"finals must have {seats} games an opening")
        build_histogram(self.blocks, seats)

    @property
    def config(self) -> str:
        return self.lone.partition("/")[0]

    @property
    def score(self) -> Score:
        distinct_games = len({final for games in self.finals for final in games})
        histogram = build_histogram(self.blocks, len(self.finals[0]))
        return Score(histogram, len(set(self.openings)), distinct_games)


class MatchSummary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What one raw match says. An `invalid` one, with the reason, is in no rating."""

    file: str
    line: int
    lone: str
    others: str
    games: int
    first_places: int
    score: float
    low: float
    high: float
    distinct_openings: int
    distinct_games: int
    invalid: str | None
    early: bool


RatingSummary = Rating


class HeadToHeadSummary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How far `a` is above `b`, by valid matches of fixed length between the two only."""

    a: str
    b: str
    elo: float
    standard_error: float
    low: float
    high: float
    games: int


class Summary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Every figure of a folder of raw matches. `anchor` is a baseline, `anchor_elo` by definition
    its rating on every config."""

    anchor: str
    anchor_elo: float
    matches: tuple[MatchSummary, ...]
    ratings: dict[str, dict[str, Rating]]
    headlines: tuple[HeadToHeadSummary, ...]
    version: Literal[1] = 1


@dataclass(frozen=True, slots=True)
class MetricComparison:
    """One figure by its path in the summary: as stated, and as the raw matches give it."""

    path: str
    stated: object
    computed: object

    @property
    def equal(self) -> bool:
        """Floats to six digits, all else exactly."""
        a, b = self.stated, self.computed
        if isinstance(a, float) and isinstance(b, float):
            return math.isclose(a, b, rel_tol=_RELATIVE, abs_tol=_ABSOLUTE)
        return a == b


def raw_match(
    done: EvaluationDone,
    lone: RatedPlayer,
    others: RatedPlayer,
    searches: Mapping[str, Mapping[str, Setting]],
    *,
    seed: str,
    judge: str | None,
    commit: str,
) -> RawMatch:
    """The raw result of a finished job; with `reverse` it is the opponent that sat alone."""
    return RawMatch(
        lone=lone.text,
        others=others.text,
        searches={key: dict(settings) for key, settings in searches.items()},
        seed=seed,
        first_opening=done.first_opening,
        judge=judge,
        openings=done.openings,
        blocks=done.blocks,
        finals=done.finals,
        early=done.early,
        commit=commit,
        seconds=done.seconds,
    )


def prepare_for_append(path: Path) -> None:
    """Make the file if it is missing, and end its last line if an editor left that out.

    Raises ResultsError if that line is cut off or the file is not UTF-8, OSError if it cannot be
    written.
    """
    create_directory(path.parent)
    if path.exists():
        open_bounded(path, MAX_FILE_BYTES).close()
    with path.open("a+b") as file:
        file.seek(0)
        if not json.detect_encoding(file.read(4)).startswith("utf-8"):
            raise ResultsError(f"{path} is saved as UTF-16; save it as UTF-8 to add to it.")
        if file.seek(0, os.SEEK_END) > 0:
            file.seek(-1, os.SEEK_END)
            if file.read(1) not in b"\r\n":
                file.seek(0)
                _require_record(path, file.read().splitlines()[-1])
                file.write(b"\n")


def _require_record(path: Path, line: bytes) -> None:
    try:
        json_decoder(RawMatch).decode(line)
    except (msgspec.MsgspecError, ValueError) as error:
        raise ResultsError(f"{path} ends within a line; remove its last line.") from error


def append_raw(path: Path, match: RawMatch) -> None:
    """Add one line durably. Raises ResultsError if the file ends within a line."""
    prepare_for_append(path)
    with path.open("ab") as file:
        file.write(msgspec.json.encode(match) + b"\n")
        file.flush()
        os.fsync(file.fileno())
    fsync_path(path.parent)


def read_raw(path: Path) -> list[RawMatch]:
    """All matches of a file. Raises ResultsError naming the line that cannot be used."""
    matches: list[RawMatch] = []
    number = 0
    try:
        with open_text(path, MAX_FILE_BYTES) as text:
            for number, line in json_lines(text):  # noqa: B007 (it is told when something is wrong)
                matches.append(json_decoder(RawMatch).decode(line))
    except OSError as error:
        raise ResultsError(f"{path} cannot be read ({error.strerror or error}).") from error
    except UnicodeError as error:
        raise ResultsError(f"{path}, line {number}: no text; save it as UTF-8.") from error
    except (msgspec.MsgspecError, ValueError, EOFError, RecursionError, zlib.error) as error:
        raise ResultsError(f"{path}, line {number}: {error}.") from None
    return matches


def read_folder(folder: Path) -> dict[str, list[RawMatch]]:
    """All raw files in and below a folder by relative path. Raises ResultsError on none or bad."""
    found = sorted(p for p in folder.rglob("*") if p.name.lower().endswith(_RAW))
    files = {str(path.relative_to(folder)): read_raw(path) for path in found}
    if not files:
        raise ResultsError(f"{folder} holds no raw matches (matches.jsonl or *.matches.jsonl).")
    return files


def read_summary(path: Path) -> Summary:
    """A stated summary. Raises ResultsError when it is none."""
    try:
        with open_text(path, MAX_FILE_BYTES) as text:
            return json_decoder(Summary).decode(text.read())
    except (msgspec.MsgspecError, UnicodeError, EOFError, RecursionError, zlib.error) as error:
        raise ResultsError(f"{path}: {error}.") from None


def write_summary(path: Path, summary: Summary) -> None:
    """Write it for people to read, whole or not at all."""
    partial = path.with_suffix(".partial")
    partial.write_bytes(msgspec.json.format(msgspec.json.encode(summary), indent=1) + b"\n")
    fsync_path(partial)
    partial.replace(path)


def summarise(
    files: Mapping[str, Sequence[RawMatch]], anchor: str, anchor_elo: float = 1200.0
) -> Summary:
    """Compute every figure of these raw matches. Pure.

    Raises ResultsError when two of them hold the same games: players are noiseless, so a match of
    the same seed and openings is the same match, and would count twice.
    """
    raw = [(name, i, m) for name in sorted(files) for i, m in enumerate(files[name], start=1)]
    _refuse_repeated(raw)
    configs: dict[str, list[Match]] = {}
    for _, _, match in raw:
        known = configs.setdefault(match.config, [])
        if check_diversity(match.score) is None:
            known.append(
                Match.from_histogram(
                    match.lone, match.others, match.score.histogram, early=match.early
                )
            )
    ratings: dict[str, dict[str, Rating]] = {}
    for config, matches in sorted(configs.items()):
        rated = fit_ratings(matches, RatedPlayer(config, anchor).text, anchor_elo)
        ratings[config] = dict(sorted(rated.items()))
    return Summary(
        anchor,
        anchor_elo,
        tuple(_match_figures(*entry) for entry in raw),
        ratings,
        tuple(figures for _, matches in sorted(configs.items()) for figures in _headlines(matches)),
    )


def _refuse_repeated(raw: Sequence[tuple[str, int, RawMatch]]) -> None:
    met: dict[tuple[str, str, str], list[tuple[frozenset[str], str]]] = {}
    for name, line, match in raw:
        # Between two seats both ways are the same games; a judge only leaves some out.
        two = len(match.finals[0]) == 2
        one, other = sorted((match.lone, match.others)) if two else (match.lone, match.others)
        openings = frozenset(match.openings)
        seen = met.setdefault((one, other, match.seed), [])
        for others, where in seen:
            if openings & others:
                raise ResultsError(
                    f"{name}, line {line}, repeats games of {where}; remove one of the two lines."
                )
        seen.append((openings, f"{name}, line {line}"))


def compare(stated: Summary, computed: Summary) -> list[MetricComparison]:
    """Every figure of either, in the order of the summary; one that is missing counts as None."""
    a, b = dict(_leaves(msgspec.to_builtins(stated))), dict(_leaves(msgspec.to_builtins(computed)))
    return [MetricComparison(path, a.get(path), b.get(path)) for path in {**a, **b}]


def _match_figures(file: str, line: int, match: RawMatch) -> MatchSummary:
    played = match.score
    score, low, high = confidence_interval(played.histogram)
    return MatchSummary(
        file,
        line,
        match.lone,
        match.others,
        played.games,
        played.wins,
        score,
        low,
        high,
        len(set(match.openings)),
        len({final for games in match.finals for final in games}),
        check_diversity(played),
        match.early,
    )


def _headlines(matches: Sequence[Match]) -> Iterator[HeadToHeadSummary]:
    """One for each pair that met, the first to have sat alone first."""
    seen: set[frozenset[str]] = set()
    for match in matches:
        pair = frozenset((match.a, match.b))
        if pair in seen:
            continue
        seen.add(pair)
        found = head_to_head_difference(matches, match.a, match.b)
        if found is not None:
            yield HeadToHeadSummary(
                match.a,
                match.b,
                found.elo,
                found.standard_error,
                found.low,
                found.high,
                found.games,
            )


def _leaves(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for key, inner in cast(dict[str, object], value).items():
            yield from _leaves(inner, f"{path}.{key}" if path else key)
    elif isinstance(value, list | tuple):
        for place, inner in enumerate(cast(Sequence[object], value)):
            yield from _leaves(inner, f"{path}[{place}]")
    else:
        yield path, value
