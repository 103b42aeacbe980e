"""Store raw match results and compute verifiable summaries from them.

`matches.jsonl` and `*.matches.jsonl` files contain one `RawMatch` per line, with enough detail to
compute ratings and reproduce the match. A directory's `summary.json` covers all such files under
it. `summarize` recomputes the summary, and `compare` checks it against the stored one.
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

from ringrift.base.bounded import MIB, open_bounded
from ringrift.base.text import json_lines, open_text, read_text
from ringrift.base.versions import explain_unreadable
from ringrift.base.walking import walk_files
from ringrift.base.writing import atomic_write, create_directory
from ringrift.engine.config import Config
from ringrift.stats.rating import Match, Rating, fit_ratings, head_to_head_difference
from ringrift.stats.scores import Score, build_histogram, check_diversity, confidence_interval
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import EvaluationDone
from ringrift.wire.match_details import Endings

NO_SEARCH = "none"

_PLAYER_PATTERN = re.compile(r"[0-9a-f]{64}|[a-z]+(-[a-z0-9]+)*-[0-9]+(v[0-9]+)?")
_SEARCH_PATTERN = re.compile(r"none|[0-9a-f]{12}")


@dataclass(frozen=True, slots=True, order=True)
class RatedPlayer:
    """The identity under which a player is rated.

    Attributes:
        config: Game configuration, such as "hex8_2p".
        who: A model's SHA-256, or a versioned baseline name such as "heuristic-2".
        search: The `search_hash` of its settings, or `NO_SEARCH` for a baseline.

    Raises:
        ValueError: A field is malformed.
    """

    config: str
    who: str
    search: str = NO_SEARCH

    def __post_init__(self) -> None:
        Config.parse(self.config)
        if not _PLAYER_PATTERN.fullmatch(self.who):
            raise ValueError(
                f"Invalid player {self.who!r}: expected a model's SHA-256 or a versioned baseline "
                "such as heuristic-2."
            )
        if not _SEARCH_PATTERN.fullmatch(self.search):
            raise ValueError(
                f"Invalid search {self.search!r}: expected {NO_SEARCH!r} or 12 hex digits."
            )

    @property
    def text(self) -> str:
        """The unique identifier, `config/who/search`."""
        return f"{self.config}/{self.who}/{self.search}"

    @staticmethod
    def parse(text: str) -> RatedPlayer:
        """Parse a `config/who/search` identifier. Raise ValueError if it is malformed."""
        parts = text.split("/")
        if len(parts) != 3:
            raise ValueError(f"Invalid player {text!r}: expected config/who/search.")
        return RatedPlayer(*parts)


def search_hash(settings: Mapping[str, int | float | str | bool]) -> str:
    """Hash search settings to 12 hex digits, ignoring their order."""
    text = json.dumps(dict(settings), sort_keys=True, separators=(",", ":"), allow_nan=False)
    return hashlib.sha256(text.encode()).hexdigest()[:12]


MAX_FILE_BYTES = 64 * MIB
SUMMARY = "summary.json"
_RAW = "matches.jsonl"
_RELATIVE, _ABSOLUTE = 1e-6, 1e-9

Hash64 = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{16}$")]
Setting = int | float | str | bool


class ResultsError(ValueError):
    """A results file is invalid. The message gives the file and, if possible, the line."""


class RawMatch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The full record of a match. Fields not listed here are as in `EvaluationDone`.

    Attributes:
        lone: `RatedPlayer.text` of the player that took one seat.
        others: `RatedPlayer.text` of the player in the remaining seats.
        searches: The search settings for each player's search hash.
        seed: Random seed of the match.
        judge: SHA-256 of the model that filtered the openings, if any.
        commit: The ringrift commit that played the match.
        version: 2 if the openings that the first player can win in one turn were skipped.
        endings: Each game's winner and victory type, or none in the results of earlier releases.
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
    version: Literal[1, 2] = 1
    endings: Endings = ()

    def __post_init__(self) -> None:
        lone, others = RatedPlayer.parse(self.lone), RatedPlayer.parse(self.others)
        if lone == others or lone.config != others.config:
            raise ValueError(
                "lone and others must be different players with the same configuration"
            )
        for player in (lone, others):
            settings = self.searches.get(player.search)
            if player.search != NO_SEARCH and (
                settings is None or search_hash(settings) != player.search
            ):
                raise ValueError(f"searches must contain the settings for hash {player.search}")
        seats = Config.parse(lone.config).players
        if not len(self.blocks) == len(self.openings) == len(self.finals) > 0:
            raise ValueError("blocks, openings and finals must have one entry per opening")
        if any(len(games) != seats for games in self.finals):
            raise ValueError(f"finals must have {seats} games per opening")
        if self.endings and list(map(len, self.endings)) != list(map(len, self.finals)):
            raise ValueError("endings must have one entry per game")
        build_histogram(self.blocks, seats)

    @property
    def config(self) -> str:
        return self.lone.partition("/")[0]

    @property
    def has_undecided_openings(self) -> bool:
        return self.version > 1

    def repeats(self, other: RawMatch) -> bool:
        """Return whether two matches of the same players and seed have played the same opening.

        Openings with different indices are independent, even if they are the same position. Only a
        different judge can move an opening to another index, in results from release 0.3.0.
        """
        first, second = sorted((self, other), key=lambda match: match.first_opening)
        shares_index = second.first_opening < first.first_opening + len(first.blocks)
        shares_position = not set(self.openings).isdisjoint(other.openings)
        return shares_position and (shares_index or self.judge != other.judge)

    @property
    def score(self) -> Score:
        distinct_games = len({final for games in self.finals for final in games})
        histogram = build_histogram(self.blocks, len(self.finals[0]))
        return Score(histogram, len(set(self.openings)), distinct_games)


class MatchSummary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Statistics of one match. If `invalid` gives a reason, the match is excluded from ratings."""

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


class HeadToHeadSummary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Elo(a) - Elo(b), estimated only from valid fixed-length matches between the two."""

    a: str
    b: str
    elo: float
    standard_error: float
    low: float
    high: float
    games: int


class Summary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Statistics of a set of matches. The `anchor` is rated `anchor_elo` in every configuration."""

    anchor: str
    anchor_elo: float
    matches: tuple[MatchSummary, ...]
    ratings: dict[str, dict[str, Rating]]
    headlines: tuple[HeadToHeadSummary, ...]
    version: Literal[1] = 1


@dataclass(frozen=True, slots=True)
class MetricComparison:
    """The stored and recomputed values at one path in a summary."""

    path: str
    stated: object
    computed: object

    @property
    def equal(self) -> bool:
        """Whether the values match. Floats are compared to six significant digits."""
        a, b = self.stated, self.computed
        if isinstance(a, float) and isinstance(b, float):
            return math.isclose(a, b, rel_tol=_RELATIVE, abs_tol=_ABSOLUTE)
        return a == b


def build_raw_match(
    done: EvaluationDone,
    lone: RatedPlayer,
    others: RatedPlayer,
    searches: Mapping[str, Mapping[str, Setting]],
    *,
    seed: str,
    judge: str | None,
    commit: str,
    undecided_openings: bool = True,
) -> RawMatch:
    """Build a match record from a job result. If `done.reverse`, pass the opponent as `lone`."""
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
        early=False,
        commit=commit,
        seconds=done.seconds,
        version=2 if undecided_openings else 1,
    )


def prepare_for_append(path: Path) -> None:
    """Create the results file if necessary, and add any missing final newline.

    Raises:
        ResultsError: The last line is truncated, or the file is not UTF-8.
        OSError: The file cannot be written.
    """
    create_directory(path.parent)
    if path.exists():
        open_bounded(path, MAX_FILE_BYTES).close()
    with path.open("a+b") as file:
        file.seek(0)
        if not json.detect_encoding(file.read(4)).startswith("utf-8"):
            raise ResultsError(f"Cannot append to {path} because it is UTF-16. Save it as UTF-8.")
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
        raise ResultsError(f"{path} ends with a truncated line. Remove its last line.") from error


def read_raw(path: Path) -> list[RawMatch]:
    """Read a results file.

    Args:
        path: A JSON Lines file of matches.

    Returns:
        The matches in file order.

    Raises:
        ResultsError: The file is unreadable or has an invalid line.
    """
    matches: list[RawMatch] = []
    number = 0
    try:
        with open_text(path, MAX_FILE_BYTES) as text:
            for number, line in json_lines(text):  # noqa: B007 (used in error messages)
                matches.append(json_decoder(RawMatch).decode(line))
    except OSError as error:
        raise ResultsError(f"{path} cannot be read ({error.strerror or error}).") from error
    except UnicodeError as error:
        raise ResultsError(f"{path}, line {number}: invalid encoding; save it as UTF-8.") from error
    except (msgspec.MsgspecError, ValueError, EOFError, RecursionError, zlib.error) as error:
        where = f"{path}, line {number}"
        raise ResultsError(
            explain_unreadable(f"{where}: it", error, f"{where}: {error}.")
        ) from None
    return matches


def list_files(folder: Path) -> list[Path]:
    """Return the files below a directory, also through links. Raises `ResultsError`."""

    def fail(error: OSError) -> None:
        if isinstance(error, NotADirectoryError):
            raise ResultsError(f"{folder} is a file. Pass the directory that contains it.")
        raise ResultsError(f"{error.filename} cannot be read ({error.strerror}).")

    files = sorted(walk_files(folder, fail, hidden=True))
    for path in files:
        if path.is_symlink() and not path.exists():
            raise ResultsError(f"{path} is a broken link, and may be a run. Repair or remove it.")
    return files


def read_folder(folder: Path) -> dict[str, list[RawMatch]]:
    """Read all results files under a directory.

    Args:
        folder: The directory to search recursively.

    Returns:
        Each file's matches, keyed by relative path.

    Raises:
        ResultsError: There are no results files, or one is invalid.
    """
    found = [path for path in list_files(folder) if path.name.lower().endswith(_RAW)]
    files = {str(path.relative_to(folder)): read_raw(path) for path in found}
    if not files:
        raise ResultsError(f"{folder} contains no raw matches (matches.jsonl or *.matches.jsonl).")
    return files


def read_summary(path: Path) -> Summary:
    """Read a stored summary. Raise ResultsError if it is invalid."""
    try:
        return json_decoder(Summary).decode(read_text(path, MAX_FILE_BYTES))
    except OSError as error:
        raise ResultsError(f"{path} cannot be read ({error.strerror or error}).") from error
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise ResultsError(explain_unreadable(path, error, f"{path}: {error}.")) from None


def write_summary(path: Path, summary: Summary) -> None:
    """Atomically write a summary as indented JSON."""
    with atomic_write(path) as file:
        file.write(msgspec.json.format(msgspec.json.encode(summary), indent=1) + b"\n")


def summarize(
    files: Mapping[str, Sequence[RawMatch]], anchor: str, anchor_elo: float = 1200.0
) -> Summary:
    """Compute scores, ratings and head-to-head differences.

    Args:
        files: Matches by file name, as returned by `read_folder`.
        anchor: Versioned name of the baseline whose rating is fixed.
        anchor_elo: The anchor's rating.

    Returns:
        The summary. Matches that are too repetitive are listed but not rated.

    Raises:
        ResultsError: Two matches share players, seed and an opening. Play is deterministic, so the
            same games would be counted twice.
    """
    raw = [(name, i, m) for name in sorted(files) for i, m in enumerate(files[name], start=1)]
    _reject_duplicate_games(raw)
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
        tuple(_summarize_match(*entry) for entry in raw),
        ratings,
        tuple(
            pairing for _, matches in sorted(configs.items()) for pairing in _compare_pairs(matches)
        ),
    )


def identify_games(lone: str, others: str, seed: str) -> tuple[str, str, str]:
    """Return a key that is equal for matches that play the same games from a shared opening.

    With two seats, swapping the players gives the same games. A judge only filters the openings.
    """
    if Config.parse(RatedPlayer.parse(lone).config).players == 2:
        return min(lone, others), max(lone, others), seed
    return lone, others, seed


def _reject_duplicate_games(raw: Sequence[tuple[str, int, RawMatch]]) -> None:
    met: dict[tuple[str, str, str], list[tuple[RawMatch, str]]] = {}
    for name, line, match in raw:
        seen = met.setdefault(identify_games(match.lone, match.others, match.seed), [])
        for other, where in seen:
            if match.repeats(other):
                raise ResultsError(
                    f"{name}, line {line}, repeats games from {where}. Remove one of the two lines."
                )
        seen.append((match, f"{name}, line {line}"))


def compare(stated: Summary, computed: Summary) -> list[MetricComparison]:
    """Pair up the values of two summaries in order, using None for a missing value."""
    a, b = (
        dict(_flatten(msgspec.to_builtins(stated))),
        dict(_flatten(msgspec.to_builtins(computed))),
    )
    return [MetricComparison(path, a.get(path), b.get(path)) for path in {**a, **b}]


def _summarize_match(file: str, line: int, match: RawMatch) -> MatchSummary:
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


def _compare_pairs(matches: Sequence[Match]) -> Iterator[HeadToHeadSummary]:
    """Yield one comparison per pair, with the lone player of their first match as `a`."""
    by_pair: dict[frozenset[str], list[Match]] = {}
    for match in matches:
        by_pair.setdefault(frozenset((match.a, match.b)), []).append(match)
    for played in by_pair.values():
        match = played[0]
        found = head_to_head_difference(played, match.a, match.b)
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


def _flatten(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for key, inner in cast(dict[str, object], value).items():
            yield from _flatten(inner, f"{path}.{key}" if path else key)
    elif isinstance(value, list | tuple):
        for index, inner in enumerate(cast(Sequence[object], value)):
            yield from _flatten(inner, f"{path}[{index}]")
    else:
        yield path, value
