"""Match, abbreviate and prompt for moves in their text notation."""

from functools import lru_cache
from itertools import groupby

from ringrift.base.format import inflect

# For each move that has cells: its short label, and the indices of the words that the user selects
# on the board, in order. Other fields, such as ring counts, are chosen from the list.
_MOVE_SELECTORS = {
    "place_ring": ("place", (1,)),
    "move_stack": ("move", (1, 2)),
    "overtaking_capture": ("capture", (1, 3)),
    "continue_capture_segment": ("chain capture", (1, 3)),
    "recovery_slide": ("recover", (2, 3, -1)),
    "process_line": ("line", (1,)),
    "choose_line_option": ("line option", (2,)),
    "eliminate_rings_from_stack": ("pay", (2,)),
    "choose_territory_option": ("territory", (1,)),
    "forced_elimination": ("eliminate", (1,)),
}


@lru_cache(maxsize=8192)
def selection_steps(text: str) -> tuple[frozenset[str], ...]:
    """Return the cells to select for a move, as one set of interchangeable cells per step."""
    words = text.split(" ")
    _, picked = _MOVE_SELECTORS.get(words[0], ("", ()))
    return tuple(frozenset(words[at].split(";")) for at in picked)


def extract_cells(text: str) -> frozenset[str]:
    """Return all cells mentioned in a move."""
    return frozenset(cell for word in text.split(" ") for cell in word.split(";") if "," in cell)


def filter_by_selection(texts: list[str], picked: list[str]) -> list[str]:
    """Return the moves whose selection steps start with the `picked` cells."""
    n = len(picked)
    return [
        text
        for text in texts
        if len(steps := selection_steps(text)) >= n
        and all(cell in step for cell, step in zip(picked, steps, strict=False))
    ]


def selectable_cells(texts: list[str], picked: list[str]) -> frozenset[str]:
    """Return the cells that can be selected next."""
    steps = [selection_steps(text) for text in filter_by_selection(texts, picked)]
    return frozenset(
        cell for step in steps if len(step) > len(picked) for cell in step[len(picked)]
    )


def _matches_partial_word(typed: str, word: str) -> bool:
    if "," in word:
        return any(cell == typed or cell.startswith(typed + ",") for cell in word.split(";"))
    return word.startswith(typed) or typed in word.split("_")


def _matches_words(typed: list[str], words: list[str], exact: bool) -> bool:
    """Return whether the typed words match a subsequence of a move's words."""
    rest = iter(words)
    return all(
        any(part == word or (not exact and _matches_partial_word(part, word)) for word in rest)
        for part in typed
    )


def match_moves(texts: list[str], typed: str) -> list[str]:
    """Return the moves that match the user's input.

    An exact match is preferred, then whole-word matches, then partial-word matches.
    """
    if typed in texts:
        return [typed]
    words = typed.split()
    if not words:
        return []
    for exact in (True, False):
        found = [text for text in texts if _matches_words(words, text.split(" "), exact)]
        if found:
            return found
    return []


def build_prompt(phase: str, pending: str, texts: list[str]) -> str:
    """Return the prompt for the seat to act."""
    kinds = [kind for kind, _ in groupby(text.split(" ")[0] for text in texts)]
    skips = [kind.split("_")[0] for kind in kinds if kind.startswith(("skip", "swap"))]
    alternative = "".join(f", or {skip}" for skip in skips)
    if pending != "-":
        return {
            "line": "Pay for the line: a stack loses its top ring",
            "territory": "Pay with a stack: it loses its whole cap",
            "recovery": "Pay with a buried ring",
        }[pending]
    if phase == "ring_placement":
        max_rings = max((int(t[-1]) for t in texts if t.startswith("place")), default=0)
        count = f"1-{max_rings}" if max_rings > 1 else max_rings or "no"
        return f"Place {count} {inflect(max_rings, 'ring')}{alternative}"
    if phase == "movement":
        recovering = any(kind == "recovery_slide" for kind in kinds)
        moving = "Move or capture" if "overtaking_capture" in kinds else "Move a stack"
        return ("Recover: slide a marker" if recovering else moving) + alternative
    return {
        "capture": "Capture, or stop here",
        "chain_capture": "Continue capturing",
        "line_processing": "Choose a line",
        "territory_processing": "Claim a territory, or stop",
        "forced_elimination": "Eliminate the cap of one of your stacks",
    }.get(phase, "")
