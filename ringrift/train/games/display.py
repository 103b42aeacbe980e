"""Convert a game record to a `GameView`, which clients can display without the engine.

This calls only kernels that self-play already uses, so it adds no compile time.
"""

import numpy as np

from ringrift.engine import moves
from ringrift.engine.kernels import apply_move, list_choices, new_scratch
from ringrift.engine.notation import get_board_name
from ringrift.engine.state import (
    CELLS,
    COLLAPSED,
    ELIM,
    EMPTY,
    MARKER,
    REASON,
    REASON_NAMES,
    SEAT,
    STACK,
    TERR,
    Row,
    Scratch,
    Tables,
    new_state,
)
from ringrift.train.data.dataset import win_probabilities
from ringrift.train.data.replay import Replayer
from ringrift.train.data.shards import DecisionRow, GameRecord
from ringrift.wire.games import CandidateView, CellChange, GameStepView, GameSummaryView, GameView
from ringrift.wire.job import format_victory

MAX_CANDIDATES = 5
_HASH_LENGTH = 64

_RECOVERIES = (
    moves.RECOVER_LINE,
    moves.RECOVER_WINDOW,
    moves.RECOVER_FALLBACK,
    moves.RECOVER_STRIKE,
    moves.SLIDE,
)
_PATH_FORMATS = {
    moves.MOVE: "{origin} → {target}",
    moves.CAPTURE_FIRST: "{origin} → {target} capture",
    moves.CAPTURE_NEXT: "{origin} → {target} capture",
    **dict.fromkeys(_RECOVERIES, "{origin} → {target} recovery"),
}
_CELL_FORMATS = {
    moves.PLACE: "place {count} at {target}",
    moves.LINE: "line of {count} at {target}",
    moves.LINE_WHOLE: "line of {count} at {target}",
    moves.LINE_WINDOW: "partial line at {target}",
    moves.PAY: "eliminate at {target}",
    moves.REGION: "claim region at {target}",
    moves.FORCED: "forced elimination at {target}",
}
_PASS_NAMES = {
    moves.SKIP_PLACEMENT: "skip placement",
    moves.SKIP_CAPTURE: "skip capture",
    moves.SKIP_RECOVERY: "skip recovery",
    moves.SKIP_TERRITORY: "skip territory",
    moves.SWAP_SIDES: "swap sides",
    **dict.fromkeys(
        (moves.NO_PLACEMENT, moves.NO_MOVEMENT, moves.NO_LINE, moves.NO_TERRITORY), "pass"
    ),
}


def build_game_view(tables: Tables, record: GameRecord, *, name: str, at: float) -> GameView:
    """Replay a game and describe each move, omitting forced moves that change nothing.

    Args:
        tables: The tables of the game's configuration.
        record: The finished game.
        name: The ID for the summary.
        at: When the game finished, in Unix seconds.

    Raises:
        RecordError: A move is illegal.
    """
    decisions = {row.step: row for row in record.rows if row.part == 0}
    state, scratch = new_state(tables), new_scratch(tables)
    steps: list[GameStepView] = []
    for number, move in enumerate(Replayer(tables).position(record.moves)[1]):
        before, decision = state.copy(), decisions.get(number)
        apply_move(tables, state, move, scratch)
        changes = _list_changes(tables, before, state)
        scores = _read_scores(tables, state)
        if decision is None and not changes and scores == _read_scores(tables, before):
            continue
        text, origin, target = _describe_choice(tables, move)
        values, candidates = None, ()
        if decision is not None and decision.simulations > 0:  # warm-start games have no search
            values = tuple(round(p, 3) for p in win_probabilities(decision.root_value).tolist())
            candidates = _list_candidates(tables, before, decision, move, scratch)
        seat = int(before[SEAT])
        steps.append(GameStepView(seat, text, changes, origin, target, *scores, values, candidates))

    model = next((it for it in reversed(record.models) if len(it) == _HASH_LENGTH), None)
    ending = REASON_NAMES[int(state[REASON])] or "unknown"
    summary = GameSummaryView(
        id=name,
        config=f"{get_board_name(tables)}_{tables.players}p",
        node="",
        at=at,
        model=model,
        player=f"model {model[:8]}" if model else ", ".join(record.models) or "random",
        moves=len(steps),
        winner=record.winner,
        ending=format_victory(ending),
    )
    return GameView(
        summary=summary,
        players=tables.players,
        hexagonal=bool(tables.is_hex),
        cells=tuple((x, y) for x, y in tables.xy.tolist()),
        rings_to_win=tables.threshold,
        territory_to_win=tables.territory,
        steps=tuple(steps),
    )


def _read_scores(t: Tables, state: Row) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return each seat's eliminated rings and territory."""
    eliminated, territory = (state[start : start + t.players].tolist() for start in (ELIM, TERR))
    return tuple(eliminated), tuple(territory)


def _list_changes(t: Tables, before: Row, after: Row) -> tuple[CellChange, ...]:
    # The contents, heights and caps are consecutive sections of a position.
    differs = before[CELLS : t.at_top] != after[CELLS : t.at_top]
    cells: list[int] = np.flatnonzero(differs.reshape(3, t.cells).any(axis=0)).tolist()
    return tuple(_read_cell(t, after, cell) for cell in cells)


def _read_cell(t: Tables, state: Row, cell: int) -> CellChange:
    content = int(state[CELLS + cell])
    if content == EMPTY:
        return CellChange(cell, "empty")
    if content < COLLAPSED:
        return CellChange(cell, "marker", content - MARKER)
    if content < STACK:
        return CellChange(cell, "territory", content - COLLAPSED)
    height, cap = int(state[t.at_height + cell]), int(state[t.at_cap + cell])
    return CellChange(cell, "stack", content - STACK, height, cap)


def _describe_choice(t: Tables, choice: int) -> tuple[str, int | None, int | None]:
    """Return the display text, origin and target of a move or the first part of a recovery."""
    # The field accessors in `moves` are kernels, which might have to be compiled.
    kind, a, b = choice & 31, (choice >> 5) & 1023, (choice >> 15) & 1023
    if kind in _PATH_FORMATS:
        target = int(t.nbr[a, b]) if kind == moves.SLIDE else b
        text = _PATH_FORMATS[kind].format(origin=_name_cell(t, a), target=_name_cell(t, target))
        return text, a, target
    if kind in _CELL_FORMATS:
        return _CELL_FORMATS[kind].format(count=b, target=_name_cell(t, a)), None, a
    return _PASS_NAMES[kind], None, None


def _name_cell(t: Tables, cell: int) -> str:
    """Return a cell's coordinates, without the redundant third one of hexagonal notation."""
    return f"{t.xy[cell, 0]},{t.xy[cell, 1]}"


def _list_candidates(
    t: Tables, state: Row, decision: DecisionRow, move: int, scratch: Scratch
) -> tuple[CandidateView, ...]:
    """Return the most likely choices and the played one. Only full searches record a policy."""
    if not decision.full:
        return ()
    buffer = np.empty(t.max_moves, dtype=np.int64)
    choices: list[int] = buffer[: list_choices(t, state, buffer, scratch)].tolist()
    if move in choices:
        played = choices.index(move)
    else:  # A recovery is chosen in parts, starting with a slide that has the same description.
        played = [_describe_choice(t, it) for it in choices].index(_describe_choice(t, move))
    best: list[int] = np.argsort(-decision.policy, kind="stable")[:MAX_CANDIDATES].tolist()
    if played not in best:
        best[-1] = played
    return tuple(
        CandidateView(
            move=_describe_choice(t, choices[index])[0],
            policy=round(float(decision.policy[index]), 3),
            visits=int(decision.visits[index]),
            played=index == played,
        )
        for index in best
    )
