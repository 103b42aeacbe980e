"""Arrange the title, the board, the side panel and the footer."""

from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    COLUMN_GAP,
    Line,
    Span,
    accent,
    beside,
    dim,
    fit,
    join,
    measure,
    pad,
    separate,
    spread,
    strong,
    warn,
    with_background,
    wrap,
)
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.draw.board import draw_board, fit_board
from ringrift.tui.play.draw.controls import draw_key
from ringrift.tui.play.draw.dialogs import draw_form, draw_help
from ringrift.tui.play.draw.game import (
    describe_pointed,
    draw_game_panel,
    draw_prompt,
    draw_ring_counts,
    mark_game,
)
from ringrift.tui.play.draw.review import draw_review_panel, draw_review_prompt, mark_review
from ringrift.tui.play.narration import describe_turn
from ringrift.wire.text import printable

MIN_PANEL_WIDTH = 34
MAX_PANEL_WIDTH = 60
MIN_SCREEN_SIZE = (60, 16)
_MAX_MESSAGE_LINES = 4


def draw_screen(controller: Controller, width: int, height: int, progress: str = "") -> list[Line]:
    """Draw `height` lines of `width` columns. `progress` describes slow background work."""
    min_width, min_height = MIN_SCREEN_SIZE
    if width < min_width or height < min_height:
        warning = f"Terminal too small: {width}x{height} (minimum {min_width}x{min_height})"
        return [fit(line, width) for line in pad([join(warning)], height)]
    session = controller.session
    review = controller.review
    room = height - 3
    if controller.help_page is not None:
        body = draw_help(session.game.tables, controller.help_page, width, room)
    elif controller.form is not None:
        body = draw_form(controller.form, not controller.has_unsaved_game, width, room)
    else:
        prompt = draw_prompt(controller) if review is None else draw_review_prompt(review)
        body = [*_draw_table(controller, width, room - 1), join(" ", prompt)]
    message = _draw_message(controller, width)
    lines = [
        with_background(_draw_title(controller, width, progress), theme.BAR_BACKGROUND),
        *pad(body, room)[: room + 1 - len(message)],
        *message,
        with_background(_draw_footer(controller, width), theme.BAR_BACKGROUND),
    ]
    return [fit(line, width) for line in lines]


def _draw_table(controller: Controller, width: int, height: int) -> list[Line]:
    review = controller.review
    position = controller.selection.position if review is None else review.position
    room = width - COLUMN_GAP
    layout, board_width = fit_board(position.board, room - MIN_PANEL_WIDTH, height)
    right = max(MIN_PANEL_WIDTH, min(MAX_PANEL_WIDTH, room - board_width))
    left = room - right
    if review is None:
        marks = mark_game(controller)
        panel = draw_game_panel(controller, right, height)
    else:
        marks = mark_review(review)
        panel = draw_review_panel(review, right, height)
    popup = draw_ring_counts(controller)
    board = draw_board(position, layout, marks, controller.viewport, left, height, popup)
    return beside((pad(board, height), left), (panel[:height], right))


def _draw_title(controller: Controller, width: int, progress: str) -> Line:
    session = controller.session
    stage = f"turn {session.game.turn}" if session.legal else "game over"
    parts = [strong(" RingRift"), session.game.config, "review" if controller.review else stage]
    title = separate(parts)
    status: Line = []
    if session.models and controller.shows_game:
        status = join(draw_key("<", ""), session.strength_text, " ", draw_key(">", ""))
    if progress:
        both = join(warn(progress), "  ", status)
        status = both if measure(title + both) < width else join(warn(progress), " ")
    return spread(title, status, width)


def _draw_message(controller: Controller, width: int) -> list[Line]:
    if message := controller.message or controller.input_notice:
        return wrap(printable(message), width, theme.WARN, " ")[:_MAX_MESSAGE_LINES]
    description = describe_pointed(controller) if controller.shows_game else ""
    if controller.review is not None and (step := controller.review.step):
        description = describe_turn(step.move)
    return [join(" ", Span(description, theme.MUTED))]


def _draw_footer(controller: Controller, width: int) -> Line:
    if controller.is_typing:
        buttons = draw_key("enter", "confirm  ")
        if controller.session.asking_for_file and not controller.input:
            buttons = join(
                draw_key("n", "don't save  ", kind="answer"), draw_key("enter", "save  ")
            )
        buttons += draw_key("esc", "cancel ")
        room = width - measure(buttons) - 5
        text = printable(controller.input[-room:])
        while measure(join(text)) > room:
            text = text[1:]
        return spread(join(accent(" > "), strong(text), accent("█")), buttons, width)
    keys = _list_keys(controller)
    while measure(separate(keys, "  ")) >= width:
        del keys[-2]  # The last key leaves the screen.
    return fit(join(" ", separate(keys, "  ")), width)


def _list_keys(controller: Controller) -> list[Line]:
    session = controller.session
    if controller.help_page is not None:
        return [draw_key("tab", "next page (rules, keys)"), draw_key("esc", "close")]
    if controller.form is not None:
        return [join(dim("arrows choose")), draw_key("enter", "start"), draw_key("esc", "cancel")]
    if controller.review is not None:
        return [
            join(draw_key("←", "", "left"), draw_key("→", "turn", "right")),
            join(draw_key("↑", "", "up"), draw_key("↓", "step", "down")),
            draw_key("c", "replay this turn" if controller.review.step else "continue from here"),
            draw_key("space", "next costly turn", " "),
            draw_key("esc", "close"),
        ]
    keys = [draw_key("?", "rules")]
    if session.legal and session.is_spectating:
        keys += [draw_key("space", "next turn", " "), draw_key("a", "autoplay")]
    elif session.legal:
        keys.append(draw_key("h", "hint"))
    keys += [
        draw_key("u", "undo"),
        draw_key("n", "new game"),
        draw_key("v", "review"),
        draw_key("s", "save"),
    ]
    if session.legal and not session.is_spectating:
        keys.append(draw_key("r", "resign"))
    return [*keys, draw_key("q", "quit")]
