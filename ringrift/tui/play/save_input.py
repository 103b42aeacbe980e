"""Tell the save key from typed moves that also start with `s`."""

from ringrift.base.text import normalize_input

_WORDS = (
    *("save", "segment", "sides", "slide", "stack_strike", "strike", "swap_sides"),
    *("skip_capture", "skip_placement", "skip_recovery", "skip_territory_processing"),
)


def separate_file_name(typed: str) -> str:
    """Insert the space between `s` and a file name, once the text cannot become a move."""
    first = typed.partition(" ")[0].lower()
    if typed.startswith("s") and not any(word.startswith(first) for word in _WORDS):
        return f"s {typed[1:]}"
    return typed


def parse_save_command(typed: str) -> str | None:
    """Return the file name of a save command, "" if it has none, or None for other input."""
    first, _, name = typed.strip().partition(" ")
    return name.strip() if normalize_input(first).lower() in ("s", "save") else None
