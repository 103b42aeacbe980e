"""Save the parts of a match as they finish, and find them again to resume or extend it.

Consecutive parts are merged, so a finished match is one line of `matches.jsonl`.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.base.config_names import count_players
from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write, lock_file
from ringrift.build import PACKAGE, source_commit
from ringrift.ops.matches.plan import MatchPart, MatchPlan
from ringrift.stats.results import (
    MAX_FILE_BYTES,
    NO_SEARCH,
    RatedPlayer,
    RawMatch,
    ResultsError,
    Setting,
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


def load_parts(out: Path, plan: MatchPlan) -> list[MatchPart]:
    """Return the saved results of the plan's openings, in order and without overlaps.

    Raises:
        ResultsError: The file is invalid, or another kind of match in it has the same games.
    """
    lone = _identify_players(plan)[0].text
    parts: list[MatchPart] = []
    covered = 0
    for match in sorted(_read_saved(out, plan), key=lambda match: match.first_opening):
        if (match.lone, match.judge) != (lone, _get_judge(plan)):
            raise ResultsError(
                f"{out / FILE_NAME} has a match of these players and this seed with another judge "
                "or with the roles swapped, so games would count twice. Choose another --seed."
            )
        if match.early != (plan.sequential_elo is not None):
            raise ResultsError(
                f"{out / FILE_NAME} has a match of these players and this seed "
                f"{'with' if match.early else 'without'} --sequential. Choose another --seed."
            )
        wanted = range(max(covered, match.first_opening), min(plan.openings, _get_end(match)))
        if wanted:
            parts.append(_extract_part(plan, match, wanted))
            covered = wanted.stop
    return parts


def save_part(out: Path, plan: MatchPlan, played: MatchPart) -> None:
    """Add a part of a match to the results file. Raises `ResultsError` or `OSError`."""
    path = out / FILE_NAME
    part = build_raw_match(
        played.result,
        *_identify_players(plan),
        {search_hash(search): search for search in _list_searches(plan) if search is not None},
        seed=plan.seed,
        judge=_get_judge(plan),
        commit=source_commit(PACKAGE) or "unknown",
        undecided_openings=plan.undecided_openings,
    )
    part = replace(part, early=plan.sequential_elo is not None, endings=played.endings)
    # Other matches may share the directory. The file itself is replaced while locked.
    with lock_file(out / f".{FILE_NAME}.lock"):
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
        is_alike = match.commit == part.commit and bool(match.endings) == bool(part.endings)
        if is_same and is_alike and _get_end(first) == second.first_opening:
            place = min(place, len(kept))
            part = replace(
                first,
                openings=first.openings + second.openings,
                blocks=first.blocks + second.blocks,
                finals=first.finals + second.finals,
                endings=first.endings + second.endings,
                seconds=first.seconds + second.seconds,
            )
        else:
            kept.append(match)
    kept.insert(place, part)
    return kept


def _extract_part(plan: MatchPlan, match: RawMatch, openings: range) -> MatchPart:
    selected = slice(openings.start - match.first_opening, openings.stop - match.first_opening)
    finals = match.finals[selected]
    result = EvaluationDone(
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
    return MatchPart(result, match.endings[selected])


def _identify_players(plan: MatchPlan) -> tuple[RatedPlayer, RatedPlayer]:
    """Return the player in the single seat, and the player in the other seats."""
    own, other = (NO_SEARCH if it is None else search_hash(it) for it in _list_searches(plan))
    candidate = RatedPlayer(plan.config, plan.candidate.sha256, own)
    opponent = RatedPlayer(plan.config, plan.opponent_name, other)
    return (opponent, candidate) if plan.reverse else (candidate, opponent)


def _list_searches(plan: MatchPlan) -> list[Mapping[str, Setting] | None]:
    """Return the candidate's search settings, and the opponent's if it is a model."""
    other = plan.simulations if plan.opponent_simulations is None else plan.opponent_simulations
    searches: list[Mapping[str, Setting]] = [match_settings(it) for it in (plan.simulations, other)]
    if plan.move_ms is not None:
        searches = [{"rule": "best-first", "move_ms": plan.move_ms}] * 2
    return [searches[0], None if isinstance(plan.opponent, str) else searches[1]]


def _get_judge(plan: MatchPlan) -> str | None:
    return None if plan.judge is None else plan.judge.sha256


def _get_end(match: RawMatch) -> int:
    return match.first_opening + len(match.blocks)
