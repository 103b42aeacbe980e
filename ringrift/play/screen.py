"""The full-screen and line-based interfaces to a game session."""

import os
import re
import select
import signal
import sys
import termios
import tty
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from functools import partial
from itertools import zip_longest
from typing import TextIO

from ringrift.base.text import normalize_input
from ringrift.engine.config import EngineError
from ringrift.play.advisors import Advice, BackgroundTask, Question
from ringrift.play.board import (
    BOLD,
    DIM,
    PLAIN,
    REVERSE,
    Highlights,
    Line,
    Position,
    draw_board,
    fit_to_width,
    line_width,
    render_position,
    render_scoreboard,
    seat_style,
    to_ansi,
    to_plain_text,
    wrap_paragraph,
)
from ringrift.play.session import (
    KEYS_HELP,
    Session,
    abbreviate_move,
    build_prompt,
    extract_cells,
    filter_by_selection,
    format_estimate,
    format_step,
    format_turns,
    selectable_cells,
    selection_steps,
)
from ringrift.present.board import SEAT_SYMBOLS

MIN_PANEL_WIDTH = 34  # columns
MIN_SCREEN_SIZE = (60, 16)
_TURN_DELAY_S = 0.7
_MOVE_DELAY_S = 0.35
_NO_CELLS: frozenset[str] = frozenset()
_MAX_HIGHLIGHTED_CELLS = 4  # moves with more cells, such as territory claims, stand out anyway
_ARROW_OFFSETS = {"left": (-1, 0), "right": (1, 0), "up": (0, -1), "down": (0, 1)}
_KEY_HINTS = "arrows space Enter · Tab list · ? help · h hint · u undo · r resign · s FILE · q"
_SPECTATOR_KEY_HINTS = "space next turn · a autoplay · u undo · s FILE save · ? help · q quit"


class View:
    """The full-screen interface state: cursor, selected cells, move list and input line."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.cursor = ""
        self.picked: list[str] = []
        self.listing = False
        self.at = 0  # selected index in the move list
        self.input = ""
        self.message = ""
        self.helping = False
        self.paused = session.is_spectating
        self.alone = False  # autoplay while spectating
        self._seen: tuple[int, bool] = (-1, False)
        self._page_size = 10
        self._task: tuple[Question, BackgroundTask[Advice]] | None = None
        self.error: EngineError | None = None  # why a model cannot play
        self._sync_selection()

    @property
    def key_timeout(self) -> float | None:
        """Seconds to wait for a key before calling `tick`, or None to wait indefinitely."""
        waiting = self.session.waiting_for
        busy = self.helping or self.input or self.session.asking_for_file
        if busy or waiting in ("person", "over"):
            return None
        if self.session.is_async and self.session.pending_question is not None:
            return None
        if self.session.is_spectating and self.paused:
            return _TURN_DELAY_S if self.alone else None
        return 0.0 if waiting == "forced" or self.session.is_spectating else _MOVE_DELAY_S

    def tick(self) -> None:
        """Play the next forced or computer move after the key timeout expires."""
        turn = self.session.game.turn
        self.session.step()
        self.paused = self.session.game.turn != turn
        self._sync_selection()

    def start_thinking(self) -> BackgroundTask[Advice] | None:
        """Start on the session's pending question if idle, and return the running task."""
        session = self.session
        if self._task is None and self.error is None and (question := session.pending_question):
            work = partial(session.answer, question, session.game.copy())
            self._task = (question, BackgroundTask(work))
        return None if self._task is None else self._task[1]

    def finish_thinking(self) -> None:
        """Pass the running task's answer to the session."""
        assert self._task is not None
        (question, task), self._task = self._task, None
        hinted = self.session.hinted
        try:
            self.session.record_answer(question, task.result())
        except EngineError as error:
            self.error = error  # The user can still save the game.
        if self.session.hinted != hinted and not self.session.asking_for_file:
            self._run_command("h")

    def _sync_selection(self) -> None:
        """Reset the selection and move the cursor to a selectable cell if the position changed."""
        now = (len(self.session.played), self.session.resigned is not None)
        if now == self._seen:
            return
        self._seen = now
        self.picked = []
        self.listing = False
        self.at = 0
        if self.session.waiting_for != "person":
            return
        legal = self.session.legal
        selectable = selectable_cells(legal, [])
        if len(selectable) == 1 and all(selection_steps(text) for text in legal):
            self.picked = list(selectable)
            selectable = selectable_cells(legal, self.picked)
        self._focus_nearest(selectable)

    def _focus_nearest(self, selectable: frozenset[str]) -> None:
        """Move the cursor to the nearest selectable cell, or focus the list if there is none."""
        places = Position.read(self.session.game.state).coordinates
        x, y = places.get(self.cursor, next(iter(places.values())) if selectable else (0, 0))
        if not self.cursor and selectable:
            x = y = sum(x for x, _ in places.values()) // len(places)
        self.listing = not selectable
        if selectable and self.cursor not in selectable:
            self.cursor = min(
                sorted(selectable), key=lambda c: (places[c][0] - x) ** 2 + (places[c][1] - y) ** 2
            )

    def handle_key(self, name: str) -> None:
        """Handle a key press, given as a character or a key name such as "enter"."""
        session = self.session
        if self.helping:
            self.helping = False
        elif name == "ctrl-c":
            self._run_command("" if session.asking_for_file else "q")
        elif session.asking_for_file or self.input:
            self._edit_input(name)
        elif name in ("?", "h", "u", "q", "w", "<", ">"):
            self._run_command(name)
        elif session.is_spectating and name in (" ", "enter", "a"):
            self.alone = name == "a" and not self.alone
            self.paused = False
        elif len(name) == 1 and name != " ":
            self.input = name
        elif session.waiting_for == "person":
            self._handle_selection_key(name)
        self._sync_selection()

    def _edit_input(self, name: str) -> None:
        if name == "enter":
            line = self.input
            self.input = ""
            self._run_command(line)
        elif name == "esc":
            self.input = ""
            self.session.asking_for_file = False
        elif name == "backspace":
            self.input = self.input[:-1]
        elif name == "ctrl-u":
            self.input = ""
        elif len(name) == 1:
            self.input += name

    def _run_command(self, line: str) -> None:
        self.helping = line == "?"
        narrowed = self.session.narrowed
        replies = self.session.run_command(line)
        self.message = replies[0] if replies and not self.helping else ""
        steps = selection_steps(self.session.hinted)[len(self.picked) :] if line == "h" else ()
        if steps:
            self.cursor = min(steps[0])
            self.listing = False
        if self.session.narrowed is not narrowed:
            self.picked = []
            self.at = 0

    def _handle_selection_key(self, name: str) -> None:
        handlers: dict[str, Callable[[], None]] = {
            "enter": self._confirm_selection,
            " ": self._jump_to_selectable,
            "esc": self._undo_selection,
            "tab": lambda: setattr(self, "listing", not self.listing),
            "pgup": lambda: self._scroll(-self._page_size),
            "pgdn": lambda: self._scroll(self._page_size),
        }
        if name in handlers:
            self.message = ""
            handlers[name]()
        elif name in _ARROW_OFFSETS and self.listing:
            self._scroll(sum(_ARROW_OFFSETS[name]))
        elif name in _ARROW_OFFSETS:
            self._move_cursor(*_ARROW_OFFSETS[name])

    def _scroll(self, by: int) -> None:
        self.at = max(0, min(self.at + by, len(self.session.listed_moves) - 1))

    def _move_cursor(self, dx: int, dy: int) -> None:
        p = Position.read(self.session.game.state)
        names = {place: cell for cell, place in p.coordinates.items()}
        x, y = p.coordinates[self.cursor]
        targets = [(x + dx, y + dy)]
        if p.board.is_hex and dy:
            # Hex rows are offset, so vertical movement zigzags to keep the cursor in its column.
            targets.insert((y % 2 == 0) == (dy > 0), (x - dy, y + dy))
        self.cursor = next((names[target] for target in targets if target in names), self.cursor)

    def _jump_to_selectable(self) -> None:
        """Move the cursor to the next selectable cell."""
        cells = sorted(
            selectable_cells(self.session.listed_moves, self.picked),
            key=list(Position.read(self.session.game.state).coordinates).index,
        )
        if cells:
            self.listing = False
            here = cells.index(self.cursor) if self.cursor in cells else -1
            self.cursor = cells[(here + 1) % len(cells)]

    def _undo_selection(self) -> None:
        self.picked = self.picked[:-1]
        self.session.narrowed = (
            filter_by_selection(self.session.legal, self.picked) if self.picked else []
        )
        self._focus_nearest(selectable_cells(self.session.listed_moves, self.picked))

    def _confirm_selection(self) -> None:
        session = self.session
        if self.listing:
            session.play_or_narrow([session.listed_moves[self.at]])
            return
        picked = [*self.picked, self.cursor]
        found = filter_by_selection(session.listed_moves, picked)
        if not found and self.picked:  # try replacing the previous selection
            picked = [*self.picked[:-1], self.cursor]
            found = filter_by_selection(session.legal, picked)
        if not found:
            self.message = f"Cannot select {self.cursor}"
            return
        session.play_or_narrow(found)
        if session.narrowed:
            self.picked = picked
            self.at = 0
            self._focus_nearest(selectable_cells(found, picked))

    def render(self, columns: int, rows: int) -> list[Line]:
        """Render the screen, padding every line to `columns`."""
        if columns < MIN_SCREEN_SIZE[0] or rows < MIN_SCREEN_SIZE[1]:
            min_columns, min_rows = MIN_SCREEN_SIZE
            warning = f"Terminal too small: {columns}x{rows} (minimum {min_columns}x{min_rows})"
            return [fit_to_width([(warning, PLAIN)], columns)]
        p = Position.read(self.session.game.state)
        if self.helping:
            body = [
                line
                for text in (*self.session.help_lines, "", *KEYS_HELP)
                for line in wrap_paragraph(text, columns) or [[]]
            ]
        else:
            board = draw_board(
                p,
                self._build_highlights(),
                columns - MIN_PANEL_WIDTH - 1,
                rows - 4,
                centre=self._viewport_center(),
            )
            left = max(line_width(line) for line in board)
            panel = self._render_panel(p, columns - left - 1, rows - 4)
            beside = zip_longest(board, panel, fillvalue=Line())
            body = [[*fit_to_width(drawn, left + 1), *content] for drawn, content in beside]
        body += [[]] * (rows - 4 - len(body))
        lines = [[(self._format_title(p), REVERSE)], *body[: rows - 4], [], *self._render_footer()]
        return [fit_to_width(line, columns) for line in lines]

    def _format_title(self, p: Position) -> str:
        game = self.session.game
        phase = p.phase.replace("_", " ")
        title = f" {game.config} · turn {game.turn} · {self.session.result_text or phase}"
        return title.ljust(500)

    def _render_footer(self) -> list[Line]:
        session = self.session
        content = self.message or session.result_text
        if self.input or session.asking_for_file:
            return [[(content, BOLD)], [("> ", BOLD), (self.input, PLAIN), (" ", REVERSE)]]
        keys = _SPECTATOR_KEY_HINTS if session.is_spectating else _KEY_HINTS
        over = "u undo · s FILE save · ? help · q quit"
        return [[(content, BOLD)], [(over if session.waiting_for == "over" else keys, DIM)]]

    def _viewport_center(self) -> str:
        """Return the cell to keep visible when the board is larger than the screen."""
        if self.session.waiting_for == "person" and not self.listing:
            return self.cursor
        focused = self._focused_cells()
        return min(focused) if focused else self.cursor

    def _focused_cells(self) -> frozenset[str]:
        """Return the cells of the current selection or hint, or of the last move when waiting."""
        if self.session.waiting_for == "person":
            if self.listing:
                return extract_cells(self.session.listed_moves[self.at])
            return frozenset(self.picked) or extract_cells(self.session.hinted)
        steps = (extract_cells(played.text) for played in reversed(self.session.played))
        return next((cells for cells in steps if cells), _NO_CELLS)

    def _build_highlights(self) -> Highlights:
        session = self.session
        human_turn = session.waiting_for == "person"
        since = session.game.turn - session.game.tables.players + 1
        recent = [extract_cells(played.text) for played in session.played if played.turn >= since]
        return Highlights(
            cursor=self.cursor if human_turn and not self.listing else "",
            picked=self._focused_cells() if human_turn else _NO_CELLS,
            last=_NO_CELLS.union(
                *(cells for cells in recent if len(cells) <= _MAX_HIGHLIGHTED_CELLS)
            ),
            open=selectable_cells(session.listed_moves, self.picked) if human_turn else _NO_CELLS,
        )

    def _format_prompt(self, p: Position) -> str:
        session = self.session
        if session.waiting_for == "over":
            return session.result_text
        if session.waiting_for != "person":
            activity = "to move" if self._task is None else "is thinking…"
            return f"Seat {p.seat} ({session.player_label(p.seat)}) {activity}"
        if self.listing and session.narrowed:
            return "Choose a move"
        if self.picked:
            return f"From {self.picked[0]}: choose a destination"
        return build_prompt(p.phase, p.pending, session.legal)

    def _render_panel(self, p: Position, columns: int, rows: int) -> list[Line]:
        session = self.session
        lines = [*render_scoreboard(p, session.game.tables, session.players, columns)]
        lines += [*self._render_model_status(columns), []]
        lines += wrap_paragraph(self._format_prompt(p), columns, BOLD)
        if session.waiting_for == "person":
            lines += wrap_paragraph(f"{self.cursor}: {p.describe(self.cursor)}", columns, DIM)
            lines += [[], *self._render_move_list(columns, (rows - len(lines) - 2) * 2 // 3)]
        log: list[Line] = []
        for seat, text in format_turns(session.played[-rows:]):
            log += wrap_paragraph(text, columns, seat_style(seat))
        room = rows - len(lines) - 1
        return [*lines, [], *(log[-room:] if room > 0 else [])]

    def _render_model_status(self, columns: int) -> list[Line]:
        """Render the win estimate and strength, or why they are unavailable."""
        session = self.session
        if self.error is not None:
            return wrap_paragraph(str(self.error), columns, BOLD)
        if not session.models or session.waiting_for == "over":
            return []
        if self._task is not None and not any(model.is_loaded for model in session.models.values()):
            return wrap_paragraph("Loading the model (a few minutes on first use)…", columns, DIM)
        lines: list[Line] = [[(f"strength (< >) {session.strength_text}", DIM)]]
        if session.estimate is not None:
            shares = (
                (f" {SEAT_SYMBOLS[seat]}{share:>4.0%}", seat_style(seat + 1))
                for seat, share in enumerate(session.estimate)
            )
            lines.insert(0, [("win (w)", DIM), *shares])
        elif session.shows_estimate:
            lines.insert(0, [("win (w) …", DIM)])
        return lines

    def _render_move_list(self, columns: int, rows: int) -> list[Line]:
        texts = self.session.listed_moves
        self._page_size = max(1, rows - 1)
        first = self.at // self._page_size * self._page_size
        shown = texts[first : first + self._page_size]
        shown_range = f"moves {first + 1}-{first + len(shown)} of {len(texts)}"
        lines: list[Line] = [[(shown_range, DIM)]]
        for at, text in enumerate(shown, first):
            here = REVERSE if self.listing and at == self.at else PLAIN
            lines.append([(f"{at + 1:>4} {abbreviate_move(text)}"[:columns], here)])
        return lines


_ESCAPE_TIMEOUT_S = 0.05
_ENTER_SCREEN = "\x1b[?1049h\x1b[?25l"
_LEAVE_SCREEN = "\x1b[0m\x1b[?25h\x1b[?1049l"
_KEY = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z~]|O[A-Z])|.", re.DOTALL)
_KEY_NAMES = {
    **{
        f"\x1b{kind}{letter}": name
        for kind in "[O"
        for letter, name in zip("ABCD", ("up", "down", "right", "left"), strict=True)
    },
    "\x1b[5~": "pgup",
    "\x1b[6~": "pgdn",
    "\x1b": "esc",
    "\r": "enter",
    "\n": "enter",
    "\t": "tab",
    "\x7f": "backspace",
    "\b": "backspace",
    "\x03": "ctrl-c",
    "\x15": "ctrl-u",
}


def parse_keys(text: str) -> list[str]:
    """Split terminal input into key names, dropping unrecognized control sequences."""
    found = (match.group() for match in _KEY.finditer(text))
    return [name for each in found if (name := _KEY_NAMES.get(each, each)).isprintable()]


def run_line_mode(session: Session, lines: Iterable[str], out: TextIO) -> None:
    """Run a session in line mode, reading commands from `lines` and printing to `out`."""

    def print_lines(*texts: str) -> None:
        for text in texts:
            out.write(text + "\n")
        out.flush()

    def draw() -> None:
        game = session.game
        print_lines(*map(to_plain_text, render_position(game.state, game.tables, session.players)))

    commands = iter(lines)
    seen = (0, "")
    while not session.left:
        while session.waiting_for in ("forced", "computer"):
            print_lines(format_step(session.step()))
        now = (session.game.turn, session.result_text)
        if now != seen:
            seen = now
            draw()
        if not session.asking_for_file:
            if session.pending_question is not None:
                session.think()
                if session.estimate is not None:
                    print_lines(format_estimate(session.estimate))
            p = Position.read(session.game.state)
            prompt = f"seat {p.seat}, {p.phase}: {build_prompt(p.phase, p.pending, session.legal)}"
            print_lines(
                session.result_text
                or f"{prompt}. {len(session.listed_moves)} moves; type ? for help"
            )
        line = next(commands, None)
        if line is None:
            return
        if normalize_input(line).strip().lower() == "b":
            draw()
        else:
            print_lines(*session.run_command(line))


@contextmanager
def _raw_terminal(fd: int) -> Generator[int]:
    """Enter raw mode on the alternate screen. Yield a descriptor that is readable on resize."""
    before = termios.tcgetattr(fd)
    resized, wake = os.pipe()
    os.set_blocking(wake, False)
    os.set_blocking(resized, False)

    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    # Only signals that have a handler write to the wakeup descriptor.
    signal.signal(signal.SIGWINCH, lambda _signal, _frame: None)
    signal.set_wakeup_fd(wake)
    try:
        tty.setraw(fd)
        _write(_ENTER_SCREEN)
        yield resized
    finally:
        signal.set_wakeup_fd(-1)
        termios.tcsetattr(fd, termios.TCSADRAIN, before)
        _write(_LEAVE_SCREEN)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def _read_keys(fd: int) -> list[str] | None:
    """Read pending key presses, or return None if the terminal was closed."""
    data = os.read(fd, 4096)
    if not data:
        return None
    while data.endswith(b"\x1b") and select.select([fd], [], [], _ESCAPE_TIMEOUT_S)[0]:
        data += os.read(fd, 4096)
    return parse_keys(data.decode(errors="ignore"))


def run_full_screen(session: Session, colour: bool) -> None:
    """Run a session in full-screen mode until the user quits.

    Computer players think in a daemon thread, which may still be running on return.

    Raises:
        EngineError: A model failed. This is raised only after the user has quit.
    """
    _load_move_kernels(session)
    session.is_async = True
    view = View(session)
    fd = sys.stdin.fileno()
    with _raw_terminal(fd) as resized:
        while not session.left:
            task = view.start_thinking()
            size = os.get_terminal_size(sys.stdout.fileno())
            lines = view.render(size.columns, size.lines)
            _write("\x1b[H" + "\r\n".join(to_ansi(line, colour) for line in lines) + "\x1b[J")
            sources = [fd, resized] if task is None else [fd, resized, task.fileno()]
            ready, _, _ = select.select(sources, [], [], view.key_timeout)
            if resized in ready:
                os.read(resized, 4096)
            elif not ready:
                view.tick()
            elif fd not in ready:
                view.finish_thinking()
            else:
                pressed = _read_keys(fd)
                if pressed is None:
                    return
                for name in pressed:
                    view.handle_key(name)
    print(session.result_text or f"Exited on turn {session.game.turn}.")
    if view.message:
        print(view.message)
    if view.error is not None:
        raise view.error


def _load_move_kernels(session: Session) -> None:
    """Play a move on a copy of the game, so that the screen never waits for the compiler's lock."""
    game = session.game.copy()
    for move in game.legal()[:1]:
        game.play(move)
