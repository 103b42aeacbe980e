"""Save the parts of a match as they finish, and find them again to resume or extend it.

Consecutive parts are merged, so a finished match is one line of `matches.jsonl`.
"""

import fcntl
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.base.config_names import count_players
from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write
from ringrift.build import PACKAGE, source_commit
from ringrift.ops.match_runner import MatchPlan
from ringrift.stats.results import (
    MAX_FILE_BYTES,
    RatedPlayer,
    RawMatch,
    ResultsError,
    build_raw_match,
    identify_games,
    prepare_for_append,
    read_raw,
    search_hash,
)
from ringrift.train.games.player import match_settings
from ringrift.wire.job import EvaluationDone

FILE_NAME = "matches.jsonl"


def require_writable(out: Path) -> None:
    """Raise `UserError` unless results can be saved in the directory `out`."""
    try:
        prepare_for_append(out / FILE_NAME)
    except ResultsError as error:
        raise UserError(f"--out: {error}") from error
    except OSError as error:
        raise UserError(f"--out: cannot write to {out} ({error.strerror}).") from error


def uses_undecided_openings(out: Path, plan: MatchPlan) -> bool:
    """Return False if a match began without that filter, and so must continue without it."""
    return all(match.has_undecided_openings for match in _read_saved(out, plan))


def _read_saved(out: Path, plan: MatchPlan) -> list[RawMatch]:
    lone, others = (player.text for player in _identify_players(plan))
    games = identify_games(lone, others, plan.seed)
    return [
        match
        for match in read_raw(out / FILE_NAME)
        if identify_games(match.lone, match.others, match.seed) == games
    ]


def load_parts(out: Path, plan: MatchPlan) -> list[EvaluationDone]:
    """Return the saved results of the plan's openings, in order and without overlaps.

    Raises:
        ResultsError: The file is invalid, or another kind of match in it has the same games.
    """
    lone = _identify_players(plan)[0].text
    parts: list[EvaluationDone] = []
    covered = 0
    for match in sorted(_read_saved(out, plan), key=lambda match: match.first_opening):
        if (match.lone, match.judge, match.early) != (lone, _get_judge(plan), False):
            raise ResultsError(
                f"{out / FILE_NAME} has a match of these players and this seed with another judge "
                "or with the roles swapped, so games would count twice. Choose another --seed."
            )
        wanted = range(max(covered, match.first_opening), min(plan.openings, _get_end(match)))
        if wanted:
            parts.append(_extract_part(plan, match, wanted))
            covered = wanted.stop
    return parts


def save_result(out: Path, plan: MatchPlan, result: EvaluationDone) -> None:
    """Add a part of a match to the results file. Raises `ResultsError` or `OSError`."""
    path = out / FILE_NAME
    search = match_settings(plan.simulations)
    part = build_raw_match(
        result,
        *_identify_players(plan),
        {search_hash(search): search},
        seed=plan.seed,
        judge=_get_judge(plan),
        commit=source_commit(PACKAGE) or "unknown",
        undecided_openings=plan.undecided_openings,
    )
    with _lock_directory(out):
        matches = _insert_part(read_raw(path) if path.exists() else [], part)
        content = msgspec.json.Encoder().encode_lines(matches)
        if len(content) > MAX_FILE_BYTES:
            raise ResultsError(f"{path} is full; choose another directory")
        with atomic_write(path.resolve()) as file:
            file.write(content)


def _insert_part(matches: list[RawMatch], part: RawMatch) -> list[RawMatch]:
    """Merge a part with the lines that adjoin it, in the place of the first, or else append it."""
    kept: list[RawMatch] = []
    place = len(matches)
    for match in matches:
        is_same = (match.lone, match.others, match.seed) == (part.lone, part.others, part.seed)
        if is_same and match.repeats(part):
            raise ResultsError("another process is playing the same match")
        first, second = sorted((match, part), key=lambda each: each.first_opening)
        if is_same and match.commit == part.commit and _get_end(first) == second.first_opening:
            place = min(place, len(kept))
            part = replace(
                first,
                openings=first.openings + second.openings,
                blocks=first.blocks + second.blocks,
                finals=first.finals + second.finals,
                seconds=first.seconds + second.seconds,
            )
        else:
            kept.append(match)
    kept.insert(place, part)
    return kept


def _extract_part(plan: MatchPlan, match: RawMatch, openings: range) -> EvaluationDone:
    selected = slice(openings.start - match.first_opening, openings.stop - match.first_opening)
    finals = match.finals[selected]
    return EvaluationDone(
        opponent=plan.opponent_name,
        blocks=match.blocks[selected],
        rotations=count_players(plan.config),
        distinct_openings=len(set(match.openings[selected])),
        distinct_games=len({final for games in finals for final in games}),
        seconds=match.seconds * len(openings) / len(match.blocks),
        reverse=plan.reverse,
        first_opening=openings.start,
        openings=match.openings[selected],
        finals=finals,
    )


def _identify_players(plan: MatchPlan) -> tuple[RatedPlayer, RatedPlayer]:
    """Return the player in the single seat, and the player in the other seats."""
    key = search_hash(match_settings(plan.simulations))
    candidate = RatedPlayer(plan.config, plan.candidate.sha256, key)
    if isinstance(plan.opponent, str):
        opponent = RatedPlayer(plan.config, plan.opponent)
    else:
        opponent = RatedPlayer(plan.config, plan.opponent.sha256, key)
    return (opponent, candidate) if plan.reverse else (candidate, opponent)


def _get_judge(plan: MatchPlan) -> str | None:
    return None if plan.judge is None else plan.judge.sha256


def _get_end(match: RawMatch) -> int:
    return match.first_opening + len(match.blocks)


@contextmanager
def _lock_directory(directory: Path) -> Generator[None]:
    """Exclude other matches that share the directory. The file itself is replaced while locked."""
    with (directory / f".{FILE_NAME}.lock").open("a") as lock:
        with suppress(OSError):  # Some file systems do not support locks.
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield
