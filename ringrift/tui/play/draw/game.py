"""Draw a game in progress: the board's marks, the choices, the log and the prompt."""

from dataclasses import replace
from math import ceil

from ringrift.tui.draw import theme
from ringrift.tui.draw.board import Mark
from ringrift.tui.draw.lines import Line, Link, Span, dim, fit, join, panel, stack, strong, wrap
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.draw.board import (
    CURSOR,
    OPEN,
    OPEN_STACK,
    PICKED,
    SUGGESTED,
    Popup,
    add_marks,
    mark_turns,
)
from ringrift.tui.play.draw.controls import draw_entry, draw_key, draw_seat, with_link
from ringrift.tui.play.draw.scores import draw_scores
from ringrift.tui.play.labels import label_cells
from ringrift.tui.play.move_text import build_prompt, extract_cells, selection_steps
from ringrift.tui.play.narration import announce_result, describe_turn, explain_result, label_move
from ringrift.tui.play.position import shorten_cell
from ringrift.tui.play.selection import PAGE_MOVES
from ringrift.tui.play.session import SKIP_PLACEMENT, Session
from ringrift.tui.play.turns import iterate_turns_backward, list_recent_turns, try_moves
from ringrift.wire.text import printable

_MIN_TALL_HEIGHT = 20
"""The lines that the choices and the log need before the scores may use a line for each bar."""
_WELCOME = (
    "Click a cell, a ring count and a destination. Later, you can also just click a stack and "
    "its destination. Arrows and Enter work too. Press ? for the rules."
)


def mark_game(controller: Controller) -> dict[str, Mark]:
    session = controller.session
    selection = controller.selection
    position = selection.position
    marks = mark_turns(reversed(list_recent_turns(session)))
    if not controller.is_choosing:
        return marks
    selectable = selection.selectable
    if position.phase == "ring_placement" and not selection.skips_placement:
        selectable = frozenset[str]()  # Nearly every cell is legal, so marks would only be noise.
    elif position.phase == "capture" and not selection.picked:
        steps = map(selection_steps, session.listed_moves)
        selectable = selectable.union(*(each[-1] for each in steps if each))
    for cell in sorted(selectable):
        if cell in position.stacks:
            add_marks(marks, [cell], OPEN_STACK)
        else:
            marks[cell] = replace(OPEN, walls=marks.get(cell, OPEN).walls)
    add_marks(marks, sorted(extract_cells(session.hinted)), SUGGESTED)
    add_marks(marks, selection.picked, PICKED)
    if move := _find_listed_move(controller):
        add_marks(marks, sorted(extract_cells(move)), PICKED)
    else:
        cell = selection.cursor
        add_marks(marks, [cell], replace(CURSOR, symbol=OPEN.symbol if cell in selectable else ""))
    return marks


def draw_ring_counts(controller: Controller) -> Popup | None:
    """Draw a button for each number of rings that the chosen cell can take."""
    selection = controller.selection
    if not controller.is_choosing or not selection.placements:
        return None
    cell = selection.picked[0]
    current = _find_listed_move(controller)
    sign = "+" if cell in selection.position.stacks else " "
    buttons: Line = []
    for move in selection.placements:
        background = theme.WHITE if move == current else theme.GOOD
        text = f"▸{move[-1]} " if move == current and sign == " " else f"{sign}{move[-1]} "
        buttons.append(Span(text, f"bold {theme.BACKGROUND} on {background}", Link("move", move)))
    return Popup(cell, buttons, selection.selectable)


def _find_listed_move(controller: Controller) -> str | None:
    """Return the move in the list that the pointer or the keys are on."""
    hovered = controller.hovered
    if hovered is not None and hovered.kind == "move" and hovered.key in controller.session.legal:
        return hovered.key
    return controller.selection.highlighted_move if controller.selection.listing else None


def describe_pointed(controller: Controller) -> str:
    """Preview the move that a click or Enter would play, or else describe the cell."""
    selection = controller.selection
    cell = selection.cursor
    if controller.is_choosing:
        listed = _find_listed_move(controller)
        moves = [listed] if listed else selection.find_moves(cell)
        if len(moves) == 1 and (listed or cell not in selection.position.stacks):
            if selection.skips_placement and not listed:
                moves = [SKIP_PLACEMENT, *moves]
            return describe_turn(try_moves(controller.session.game, moves))
    elif controller.hovered is None or controller.hovered.kind != "cell":
        return ""
    label = label_cells(controller.board)[cell]
    return f"{label} ({shorten_cell(cell)}): {selection.position.describe(cell)}"


def draw_prompt(controller: Controller) -> Line:
    session = controller.session
    selection = controller.selection
    position = selection.position
    if session.waiting_for == "over":
        return join(Span(announce_result(session), theme.CHAMPION))
    if session.waiting_for != "person":
        is_thinking = session.pending_question is not None and controller.error is None
        activity = "is thinking…" if is_thinking else "to move"
        prompt = f"({session.player_label(position.seat)}) {activity}"
    elif selection.placements and not selection.skips_placement:
        prompt = f"How many rings on {label_cells(controller.board)[selection.picked[0]]}?"
    elif selection.listing:
        prompt = "Choose a move from the list"
    elif len(selection.picked) > 1:
        prompt = "Choose a stack to pay with a buried ring, or a part of the line"
    elif selection.picked:
        verb = "keep capturing" if position.phase == "chain_capture" else "choose a destination"
        prompt = f"From {label_cells(controller.board)[selection.picked[0]]}: {verb} (+)"
        if selection.placements:
            prompt += ", or add a ring first (+1)"
    else:
        prompt = build_prompt(position.phase, position.pending, session.legal)
        if position.phase == "ring_placement" and position.list_own_stacks():
            prompt = prompt.replace("or skip", "or click a stack to move it")
    return join(draw_seat(position.seat, f"Seat {position.seat} "), strong(prompt))


def draw_game_panel(controller: Controller, width: int, height: int) -> list[Line]:
    session = controller.session
    tall = height - 4 * len(session.seats) >= _MIN_TALL_HEIGHT
    gap = int(tall or len(session.seats) == 2)
    scores = draw_scores(session, controller.selection.position, width, tall=tall)
    notice: list[Line] = []
    if controller.error is not None:
        notice = panel("ERROR", wrap(printable(str(controller.error)), width - 1, theme.BAD), width)
    if session.waiting_for == "over":
        notice += _draw_result(controller, width)
    elif controller.is_choosing:
        notice += _draw_choices(controller, width)
    lines = stack(scores, notice, gap=gap)
    if len(lines) > height:
        lines = notice
    if session.legal and not (session.is_spectating or session.has_human_move):
        lines = stack(lines, panel("HOW TO PLAY", wrap(_WELCOME, width - 1), width), gap=gap)
    return stack(lines, _draw_log(session, width, height - len(lines) - gap), gap=gap)


def _draw_result(controller: Controller, width: int) -> list[Line]:
    session = controller.session
    lines = wrap(explain_result(session) or session.result_text, width - 1, theme.CHAMPION)
    lines.append(draw_key("v", "review the costliest turns"))
    if controller.offers_rematch:
        lines.append(draw_key("m", "rematch with seats rotated"))
    return panel("GAME OVER", lines, width)


def _draw_choices(controller: Controller, width: int) -> list[Line]:
    """List the moves if the board cannot tell them apart, or else only those without cells."""
    session = controller.session
    selection = controller.selection
    moves = list(enumerate(session.listed_moves))
    is_claim = selection.position.phase in ("line_processing", "territory_processing")
    was_typed = bool(session.narrowed and not selection.picked) or controller.input.isdecimal()
    is_numbered = selection.listing or is_claim or was_typed
    note = draw_key("tab", "board" if selection.listing else "select")
    if not is_numbered:
        moves = [(at, move) for at, move in moves if not selection_steps(move)]
    elif len(moves) > PAGE_MOVES:
        page = selection.at // PAGE_MOVES
        pages = dim(f"page {page + 1}/{ceil(len(moves) / PAGE_MOVES)} ")
        note = join(draw_key("◂", "", "pgup"), pages, draw_key("▸", "", "pgdn"))
        moves = moves[page * PAGE_MOVES :][:PAGE_MOVES]
    current = _find_listed_move(controller)
    lines: list[Line] = []
    for at, move in moves:
        number = f"{at + 1} " if is_numbered else ""
        text = label_move(controller.board, move)
        label = f"{'▸' if move == current else ' '}{number}{text}".ljust(width - 1)
        style = theme.ACTIVE_TAB if move == current else f"{theme.ACCENT} on {theme.BAR_BACKGROUND}"
        lines.append(with_link(fit(Span(label, style), width - 1), Link("move", move)))
    return panel("CHOICES", lines, width, note) if lines else []


def _draw_log(session: Session, width: int, height: int) -> list[Line]:
    if height < 2 or not session.played:
        return []
    lines: list[Line] = []
    digits = len(str(session.game.turn))
    for turn in iterate_turns_backward(session):
        if len(lines) >= height - 1:
            break
        is_recent = turn.number > session.game.turn - len(session.seats)
        label = draw_seat(turn.seat, f"{turn.number:>{digits}}. ")
        style = theme.WHITE if is_recent else theme.MUTED
        lines += draw_entry(label, describe_turn(turn), width - 1, style)
    return panel("TURNS", lines[: height - 1], width, "newest first")
