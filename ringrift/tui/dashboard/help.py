"""The contents of the help dialog."""

from collections.abc import Sequence
from typing import Final

from ringrift.tui.dashboard.actions import ACTIONS_BY_COMMAND, GLOBAL_ACTIONS
from ringrift.tui.dashboard.glossary import explain_screen
from ringrift.tui.dashboard.page import Page

NAVIGATION_KEYS: Final = (
    ("1 … 9", "Switch screens."),
    ("enter", "Open the selected row, or the cause of a problem."),
    ("esc", "Clear the filter or marks, or go back."),
    ("!", "Show the worst problem and its fix, then the next."),
    ("l", "Show the log of the selected node or job."),
    (":", "Type a command, such as `drain NODE` or `logs #61`."),
    ("?", "Show this help."),
    ("q", "Quit."),
)
TABLE_KEYS: Final = (
    ("↑ ↓ j k", "Move the cursor. Page keys, g and G move further."),
    ("tab", "Focus the next table."),
    ("/", "Filter by words. Prefix a word with ! to exclude it."),
    ("f", "Show only faults."),
    ("s S", "Sort by the next column, or reverse the order."),
    ("space", "Mark a row. Actions apply to all marked rows."),
    ("ctrl+a", "Mark or unmark all rows that match the filter."),
    ("y", "Copy the selected rows, or a problem with its fix."),
)


def build_help(page: Page, text: str, *, can_act: bool) -> dict[str, Sequence[tuple[str, str]]]:
    """Return the help sections, starting with the page's keys and the terms in its `text`."""
    actions = [
        ACTIONS_BY_COMMAND[command]
        for command in (*page.actions, *page.rare_actions, *GLOBAL_ACTIONS)
        if can_act
    ]
    own = [(action.key, action.description) for action in actions]
    own += [(key.hint, f"{key.label.capitalize()}.") for key in page.keys if key.hint]
    sections = {
        page.title: own,
        "On this screen": explain_screen(text),
        "Navigation": NAVIGATION_KEYS,
        "Tables": TABLE_KEYS,
    }
    return {title: keys for title, keys in sections.items() if keys}
