"""Explain why a cell cannot be chosen. Only the engine decides what is legal."""

from collections.abc import Sequence

from ringrift.base.text import normalize_input
from ringrift.tui.play.labels import label_cells
from ringrift.tui.play.move_text import filter_by_selection
from ringrift.tui.play.position import Position, cap_height, shorten_cell


def explain_refusal(position: Position, picked: Sequence[str], cell: str) -> str:
    """Explain why no legal move continues from the `picked` cells with `cell`."""
    label = label_cells(position.board.name)[cell]
    return f"Cannot select {label}: {_find_reason(position, picked, cell)}."


def explain_typed_move(position: Position, legal: list[str], typed: str) -> str | None:
    """Explain the first typed cell that cannot be chosen, or return None if there is none."""
    names = {shorten_cell(cell): cell for cell in position.coordinates}
    words = [shorten_cell(word) for word in normalize_input(typed).split()]
    cells = [names[word] for word in words if word in names]
    if position.phase == "ring_placement" and len(cells) > 1:
        return "Cannot move yet: a turn starts with the placement."
    if position.must in position.stacks and len(cells) == 1:
        cells.insert(0, position.must)
    if len(cells) == 3 and cells[0] in position.stacks:
        del cells[1]  # A capture names its target, which is not selected.
    for at, cell in enumerate(cells):
        if not filter_by_selection(legal, cells[: at + 1]):
            return explain_refusal(position, cells[:at], cell)
    return None


def _find_reason(p: Position, picked: Sequence[str], cell: str) -> str:
    if cell in p.collapsed:
        return "territory blocks every player"
    if p.pending == "recovery":
        return "pay with a stack that holds a buried ring of yours"
    if p.pending != "-" or p.phase == "forced_elimination":
        return "choose a marked stack that you control"
    if p.phase == "line_processing":
        return "it is not part of one of your lines"
    if p.phase == "territory_processing":
        return "it is not in a region that you can claim"
    if p.phase == "ring_placement":
        return _explain_placement(p, cell)
    own = p.list_own_stacks()
    if not own:
        return _explain_recovery(picked)
    if picked:
        return _explain_destination(p, picked[0], cell)
    if p.must in p.stacks:
        return f"only the stack on {label_cells(p.board.name)[p.must]} may move now"
    return (
        "that stack has no room to move" if cell in own else "choose a stack with your ring on top"
    )


def _explain_placement(p: Position, cell: str) -> str:
    if p.hand[p.seat - 1] == "0":
        return "you have no rings in hand"
    if cell in p.markers:
        return "rings cannot be placed on a marker"
    return "the new stack would have no room to move"


def _explain_recovery(picked: Sequence[str]) -> str:
    if not picked:
        return "choose a marker of yours that can slide (lines first)"
    if len(picked) == 1:
        return "slide one step, not onto a marker (lines first)"
    return "choose a marked cell to pay with or to collapse"


def _explain_destination(p: Position, origin: str, cell: str) -> str:
    if cell == origin:
        return "it is already selected, so choose a destination"
    if cell in p.stacks:
        return "stacks cannot merge; to capture, land beyond it"
    between = p.list_cells_between(origin, cell)
    if between is None:
        return "stacks move in a straight line"
    if any(each in p.collapsed for each in between):
        return "territory is in the way"
    rings = p.stacks[origin]
    jumped = [p.stacks[each] for each in between if each in p.stacks]
    if len(jumped) > 1:
        return "a capture jumps over only one stack"
    if jumped and cap_height(jumped[0]) > cap_height(rings):
        return f"a cap of {cap_height(rings)} cannot capture a cap of {cap_height(jumped[0])}"
    if len(between) + 1 < len(rings):
        return f"a stack of {len(rings)} must move at least {len(rings)} cells"
    return "the stack has moved, and can now only capture"
