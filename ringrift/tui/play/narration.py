"""Describe choices, turns and results in words."""

from itertools import groupby

from ringrift.base.format import inflect, join_names, plural
from ringrift.engine.config import MAX_PLAYERS
from ringrift.tui.play.labels import label_cells
from ringrift.tui.play.position import Position
from ringrift.tui.play.session import Session
from ringrift.tui.play.turns import SWAP, TRAVELS, Turn

_LABELS = {
    "skip_placement": "Skip placing",
    "skip_capture": "Stop without capturing",
    "skip_recovery": "Skip recovery",
    "skip_territory_processing": "Claim no territory",
    SWAP: "Swap sides",
    "move_stack": "Move {0} → {1}",
    "overtaking_capture": "Capture {1}: {0} → {2}",
    "continue_capture_segment": "Capture {1}: {0} → {2}",
    "process_line": "Line {0}",
    "eliminate_rings_from_stack": "Pay from {1}",
    "forced_elimination": "Eliminate the cap on {0}",
}


def _name_cells(board: str, word: str) -> str:
    first, *others = (label_cells(board).get(each, each) for each in word.split(";"))
    return f"{first} to {others[-1]}" if others else first


def label_move(board: str, move: str) -> str:
    """Return a short label for a choice."""
    kind, *words = move.split(" ")
    names = [_name_cells(board, word) for word in words]
    if kind == "place_ring":
        return f"Place {plural(int(words[1]), 'ring')} on {names[0]}"
    if kind == "choose_line_option":
        return f"{'Whole line' if words[0] == '1' else 'Free part'} {names[1]}"
    if kind == "choose_territory_option":
        cells = words[0].split(";")
        return f"Claim {plural(len(cells), 'cell')} at {label_cells(board)[cells[0]]}"
    if kind == "recovery_slide":
        cost = "line" if ";" in words[-1] else "pay from"
        return f"{names[1]} → {names[2]}, {cost} {names[-1]}"
    return _LABELS.get(kind, "Pass").format(*names)


def describe_turn(turn: Turn) -> str:
    """Describe everything that a turn does, in the present tense."""
    sentences: list[str] = []
    steps = zip(turn.moves, turn.positions, turn.positions[1:], strict=False)
    for is_travel, group in groupby(steps, key=lambda step: step[0].startswith(TRAVELS)):
        if is_travel:
            sentences += _describe_travel(list(group))
        else:
            sentences += [sentence for step in group for sentence in _describe_move(*step)]
    if sentences:
        return " ".join(f"{sentence}." for sentence in sentences)
    if all(move.startswith("no_") for move in turn.moves):
        return "Cannot place or move." if "no_movement_action" in turn.moves else "Cannot place."
    return "Skips placing." if turn.moves == ("skip_placement",) else "Passes."


def _describe_move(move: str, before: Position, after: Position) -> list[str]:
    kind, *words = move.split(" ")
    names = [_name_cells(before.board.name, word) for word in words]
    seat = before.seat - 1
    eliminated = int(after.eliminated[seat]) - int(before.eliminated[seat])
    rings = plural(eliminated, "ring")
    cells = plural(len(after.collapsed) - len(before.collapsed), "cell")
    match kind:
        case "place_ring":
            below = before.stacks.get(words[0])
            onto = f"seat {below[-1]}'s stack on " if below else ""
            return [f"Places {plural(int(words[1]), 'ring')} on {onto}{names[0]}"]
        case "process_line" | "choose_line_option":
            return [f"Claims a line of {cells}"]
        case "choose_territory_option":
            inside = f", eliminating {rings} inside" if eliminated else ""
            return [f"Claims a region of {cells}{inside}"]
        case "eliminate_rings_from_stack":
            return [f"Pays by eliminating {rings} on {names[1]}"]
        case "forced_elimination":
            return [f"Is blocked, and must eliminate {rings} on {names[0]}"]
        case "recovery_slide":
            effects = {"line": f", claiming a line of {cells}", "stack_strike": " onto a stack"}
            slide = f"Recovers: slides a marker {names[1]} → {names[2]}{effects.get(words[0], '')}"
            return [slide, f"Eliminates {rings}"] if eliminated else [slide]
        case "swap_sides":
            return ["Swaps sides: the players exchange seats"]
        case _:
            return []


def _describe_travel(steps: list[tuple[str, Position, Position]]) -> list[str]:
    """Summarize a stack's move and captures, each given with the positions before and after it."""
    first_move, start, _ = steps[0]
    _, _, end = steps[-1]
    path = [first_move.split(" ")[1]]
    captured: list[str] = []
    flipped = 0
    landings = 0
    for move, before, after in steps:
        _, _, *jumped, landing = move.split(" ")
        path.append(landing)
        captured += [before.stacks[cell][-1] for cell in jumped]
        flipped += sum(after.markers.get(cell, old) != old for cell, old in before.markers.items())
        landings += landing in before.markers
    labels = label_cells(start.board.name)
    sentences = [f"Moves {' → '.join(labels[cell] for cell in path)}"]
    if owners := sorted(set(captured)):
        seats = f"{inflect(len(owners), 'seat')} {join_names(owners, MAX_PLAYERS)}"
        sentences.append(f"Captures {plural(len(captured), 'ring')} of {seats}")
    rest = end.stacks.get(path[-1])
    if landings == 1:
        sentences.append(f"Lands on a marker, eliminating its {'top' if rest else 'only'} ring")
    elif landings:
        sentences.append(f"Lands on {landings} markers, eliminating {landings} rings")
    if rest and int(rest[-1]) != start.seat:
        sentences.append(f"Seat {rest[-1]} gets the stack")
    if flipped:
        sentences.append(f"Flips {plural(flipped, 'marker')}")
    if claimed := len(end.collapsed) - len(start.collapsed):
        sentences.append(f"Turns {plural(claimed, 'marker')} into territory")
    return sentences


def announce_result(session: Session) -> str:
    """Name the winner and, with more than two players, every seat's rank."""
    result = session.game.result
    if result is None:
        return session.result_text
    text = f"Seat {result.winner} ({session.player_label(result.winner)}) wins"
    if result.ranking is None or len(result.ranking) <= 2:
        return text
    ranks = sorted((rank, seat) for seat, rank in enumerate(result.ranking, 1))
    return " · ".join([text, *(f"#{rank} seat {seat}" for rank, seat in ranks[1:])])


def explain_result(session: Session) -> str:
    """Say why the game ended, or return an empty string if no rule ended it."""
    result = session.game.result
    if result is None or result.reason is None:
        return ""
    position = Position.read(session.game.state)
    rules = session.game.tables
    rings = position.eliminated[result.winner - 1]
    cells = position.territory[result.winner - 1]
    winner = f"seat {result.winner}"
    decider = "the most territory"
    if position.territory.count(cells) > 1:
        decider = "the tiebreak: rings eliminated or in hand, then markers, then the last turn"
    reasons = {
        "elimination": f"{winner} won by eliminating {rings} rings ({rules.threshold} needed).",
        "territory": f"{winner} won with {cells} cells: at least {rules.territory}, and more than "
        "all opponents combined.",
        "last_survivor": f"only {winner} has any rings left.",
        "lps_rounds": f"only {winner} could place, move or capture for "
        f"{plural(rules.lps_rounds, 'round')} in a row.",
        "stalemate": f"no stack is left and none can be placed, so {winner} wins with {decider}.",
    }
    return reasons[result.reason].capitalize()
