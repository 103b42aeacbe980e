"""Draw the help and the new-game dialog."""

from ringrift.engine.state import Tables
from ringrift.tui.draw import theme
from ringrift.tui.draw.board import render_mark_sample
from ringrift.tui.draw.lines import Line, Link, Span, accent, dim, join, pad, panel, stack, warn
from ringrift.tui.play.draw.board import CURSOR, OPEN, OPEN_STACK, PICKED, SUGGESTED, draw_legend
from ringrift.tui.play.draw.controls import center, draw_entry
from ringrift.tui.play.new_game import NewGameForm
from ringrift.tui.play.session import KEYS_HELP

MAX_HELP_WIDTH = 100
_FORM_WIDTH = 58
_KEYS = {
    "Mouse": "Click or drag a stack to move it. Click an empty cell to place "
    "rings. A right click goes back.",
    "Cursor": " ".join(KEYS_HELP),
    "Typing": "A move, a part of one (E2 E4 or skip) or its number, then Enter.",
    "Scrolling": "Shift and the arrows, or the wheel (sideways with Shift or Ctrl).",
    "h  u": "Show a hint. Undo your last decision.",
    "<  >  w": "Make the model weaker or stronger. Hide or show its win estimate.",
    "n  v  m": "Start a new game. Review this game. Play a rematch after the end.",
    "r  s": "Resign or save, followed by Enter. A file name is optional.",
    "q": "Quit, with a prompt to save any changes.",
}


def _draw_section(title: str, entries: dict[str, str], width: int) -> list[Line]:
    lines: list[Line] = []
    for label, text in entries.items():
        lines += draw_entry(accent(label.ljust(11)), text, width - 1)
    return panel(title, lines, width)


def _draw_rules(rules: Tables, width: int) -> list[Line]:
    goals = {
        "Eliminate": f"{rules.threshold} rings of any color. Your own count too.",
        "Territory": f"Own {rules.territory} cells, and more than all opponents combined.",
        "Standing": f"Be the only one able to place or move for {rules.lps_rounds} rounds, or the "
        "last with rings. If all are stuck, the most territory wins.",
    }
    steps = {
        "Stacks": "●5³ is 5 rings high. Its top 3, the cap, are ●'s, so ● controls it.",
        "1 Place": "1-3 rings on an empty cell, or 1 on any stack, which must then move. "
        "Or skip, and move any of your stacks.",
        "2 Move": "In a straight line, at least the stack's height, leaving a marker ●. Passed "
        "markers become yours, or territory ▒ if they already are. Landing on a marker eliminates "
        "your top ring.",
        "  Capture": "Jump a stack whose cap is no taller than yours: its top ring goes under "
        "your stack. Keep capturing while you can.",
        "3 Lines": f"{rules.line} of your markers in a row become territory, and cost a ring.",
        "4 Regions": "Claim an enclosed region in which some player has no stack. Its rings are "
        "eliminated. Pay with the cap of a stack outside.",
        "Blocked": "If you have a stack but cannot act, eliminate one of your caps.",
        "Recovery": "With no stack, you may slide a marker and pay a buried ring.",
    }
    return stack(_draw_section("HOW TO WIN", goals, width), _draw_section("A TURN", steps, width))


def draw_help(rules: Tables, page: int, width: int, height: int) -> list[Line]:
    """Draw the rules and the keys, on separate pages unless both fit. Pages wrap around."""
    inner = min(width, MAX_HELP_WIDTH)
    marks = join(
        render_mark_sample(CURSOR, " cursor  "),
        render_mark_sample(PICKED, " selected  "),
        render_mark_sample(OPEN, " "),
        render_mark_sample(OPEN_STACK, " selectable  "),
        render_mark_sample(SUGGESTED, " hint"),
    )
    symbols = panel("SYMBOLS", [*draw_legend(rules.players), marks], inner)
    parts = [_draw_rules(rules, inner), stack(_draw_section("KEYS", _KEYS, inner), symbols)]
    if len(whole := stack(*parts)) <= height:
        parts = [whole]
    pages = [part[at : at + height] for part in parts for at in range(0, len(part), height)]
    return center(pages[page % len(pages)], width)


def draw_form(form: NewGameForm, is_saved: bool, width: int, height: int) -> list[Line]:
    rows: list[list[Line]] = []
    for field, chosen in form.values.items():
        has_focus = field == form.focus
        label = f"{'▸' if has_focus else ' '} {field:<10}"
        line = join(Span(label, theme.FOCUS if has_focus else theme.MUTED))
        for value in form.choices.get(field, ()):
            link = Link("option", value, field)
            if value == chosen:
                line.append(Span(f"[{value}]", theme.ACTIVE_TAB, link))
            else:
                line.append(Span(f" {value} ", theme.PLAIN, link))
        rows.append([line if field in form.choices else join(line, dim(" does not apply"))])
    board = form.config.board_spec
    notes = [join(dim(f"  {board.cells} cells, {board.rings} rings each. Level 1 is the easiest."))]
    notes.append(join(f"  {form.seat_note}"))
    if "Pie rule" in form.choices:
        notes.append(join(dim("  The pie rule lets seat 2 swap sides after turn 1.")))
    if not is_saved:
        notes.append(join(warn("  This replaces the current game, which is not saved.")))
    start = [join("  ", Span("  Start  ", theme.BADGES["good"], Link("key", "enter")))]
    body = stack(*rows, start, pad(notes, 4), gap=int(height >= 20))
    lines = center(panel("NEW GAME", body, _FORM_WIDTH), width)
    return pad([], (height - len(lines)) // 2) + lines
