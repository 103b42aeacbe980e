"""The screen of a session and its keys, on a terminal or as plain lines through a pipe."""

import os
import re
import select
import signal
import sys
import termios
import tty
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from itertools import zip_longest
from typing import TextIO

from ringrift.engine.notation import get_board_name
from ringrift.engine.terminal.board import (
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
from ringrift.engine.terminal.session import (
    HELP,
    KEYS_HELP,
    Session,
    abbreviate_move,
    build_prompt,
    extract_cells,
    filter_by_selection,
    format_step,
    format_turns,
    selectable_cells,
    selection_steps,
)
from ringrift.engine.terminal.textfile import normalize_input

MIN_PANEL_WIDTH = 34  # columns of the panel, at least
MIN_SCREEN_SIZE = (60, 16)
_BETWEEN_TURNS = 0.7
_BETWEEN_STEPS = 0.35
_NOTHING: frozenset[str] = frozenset()
_MOST_MARKED = 4  # cells of a step that are pointed at afterwards; a territory shows by itself
_STEPS = {"left": (-1, 0), "right": (1, 0), "up": (0, -1), "down": (0, 1)}
_KEYS = "arrows space Enter · Tab list · ? help · h hint · u undo · r resign · s FILE · q"
_WATCH_KEYS = "space next turn · a go on alone · u back · s FILE save · ? help · q quit"


class View:
    """Cursor, picked cells, list and input line over a session."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.cursor = ""
        self.picked: list[str] = []
        self.listing = False
        self.at = 0  # of the list
        self.input = ""
        self.message = ""
        self.helping = False
        self.paused = session.is_spectating
        self.alone = False  # watched turns follow each other
        self._seen: tuple[int, bool] = (-1, False)
        self._page = 10
        self._sync()

    @property
    def key_timeout(self) -> float | None:
        """How long to wait for a key before `tick`; None: as long as it takes."""
        waiting = self.session.waiting_for
        busy = self.helping or self.input or self.session.asking_for_file
        if busy or waiting in ("person", "over"):
            return None
        if self.session.is_spectating and self.paused:
            return _BETWEEN_TURNS if self.alone else None
        return 0.0 if waiting == "forced" or self.session.is_spectating else _BETWEEN_STEPS

    def tick(self) -> None:
        """Nobody pressed a key for that long: the game goes on."""
        turn = self.session.game.turn
        self.session.step()
        self.paused = self.session.game.turn != turn
        self._sync()

    def _sync(self) -> None:
        """Begin every new decision with nothing picked and the cursor on something to pick."""
        now = (len(self.session.played), self.session.resigned is not None)
        if now == self._seen:
            return
        self._seen = now
        self.picked, self.listing, self.at = [], False, 0
        if self.session.waiting_for != "person":
            return
        legal = self.session.legal
        can = selectable_cells(legal, [])
        if len(can) == 1 and all(selection_steps(text) for text in legal):
            self.picked = list(can)
            can = selectable_cells(legal, self.picked)
        self._attend(can)

    def _attend(self, can: frozenset[str]) -> None:
        """Put the cursor on the nearest of these cells; with none of them, go to the list."""
        places = Position.read(self.session.game.state).coordinates
        x, y = places.get(self.cursor, next(iter(places.values())) if can else (0, 0))
        if not self.cursor and can:
            x = y = sum(x for x, _ in places.values()) // len(places)
        self.listing = not can
        if can and self.cursor not in can:
            self.cursor = min(
                sorted(can), key=lambda c: (places[c][0] - x) ** 2 + (places[c][1] - y) ** 2
            )

    def handle_key(self, name: str) -> None:
        """One key: a character, or the name of another key."""
        session = self.session
        if self.helping:
            self.helping = False
        elif name == "ctrl-c":
            self._command("" if session.asking_for_file else "q")
        elif session.asking_for_file or self.input:
            self._edit(name)
        elif name in ("?", "h", "u", "q"):
            self._command(name)
        elif session.is_spectating and name in (" ", "enter", "a"):
            self.alone = name == "a" and not self.alone
            self.paused = False
        elif len(name) == 1 and name != " ":
            self.input = name
        elif session.waiting_for == "person":
            self._choose(name)
        self._sync()

    def _edit(self, name: str) -> None:
        if name == "enter":
            line, self.input = self.input, ""
            self._command(line)
        elif name == "esc":
            self.input, self.session.asking_for_file = "", False
        elif name == "backspace":
            self.input = self.input[:-1]
        elif name == "ctrl-u":
            self.input = ""
        elif len(name) == 1:
            self.input += name

    def _command(self, line: str) -> None:
        self.helping = line == "?"
        narrowed = self.session.narrowed
        replies = self.session.run_command(line)
        self.message = replies[0] if replies and not self.helping else ""
        steps = selection_steps(self.session.hinted)[len(self.picked) :] if line == "h" else ()
        if steps:
            self.cursor, self.listing = min(steps[0]), False
        if self.session.narrowed is not narrowed:
            self.picked, self.at = [], 0

    def _choose(self, name: str) -> None:
        move: dict[str, Callable[[], None]] = {
            "enter": self._enter,
            " ": self._jump,
            "esc": self._take_back,
            "tab": lambda: setattr(self, "listing", not self.listing),
            "pgup": lambda: self._scroll(-self._page),
            "pgdn": lambda: self._scroll(self._page),
        }
        if name in move:
            self.message = ""
            move[name]()
        elif name in _STEPS and self.listing:
            self._scroll(sum(_STEPS[name]))
        elif name in _STEPS:
            self._walk(*_STEPS[name])

    def _scroll(self, by: int) -> None:
        self.at = max(0, min(self.at + by, len(self.session.listed_moves) - 1))

    def _walk(self, dx: int, dy: int) -> None:
        p = Position.read(self.session.game.state)
        names = {place: cell for cell, place in p.coordinates.items()}
        x, y = p.coordinates[self.cursor]
        ways = [(x + dx, y + dy)]
        if p.board.is_hex and dy:
            # Up and down zigzag, so that the cursor keeps its column.
            ways.insert((y % 2 == 0) == (dy > 0), (x - dy, y + dy))
        self.cursor = next((names[way] for way in ways if way in names), self.cursor)

    def _jump(self) -> None:
        """To the next cell that can be picked."""
        cells = sorted(
            selectable_cells(self.session.listed_moves, self.picked),
            key=list(Position.read(self.session.game.state).coordinates).index,
        )
        if cells:
            self.listing = False
            here = cells.index(self.cursor) if self.cursor in cells else -1
            self.cursor = cells[(here + 1) % len(cells)]

    def _take_back(self) -> None:
        self.picked = self.picked[:-1]
        self.session.narrowed = (
            filter_by_selection(self.session.legal, self.picked) if self.picked else []
        )
        self._attend(selectable_cells(self.session.listed_moves, self.picked))

    def _enter(self) -> None:
        session = self.session
        if self.listing:
            session.play_or_narrow([session.listed_moves[self.at]])
            return
        picked = [*self.picked, self.cursor]
        found = filter_by_selection(session.listed_moves, picked)
        if not found and self.picked:  # another stack instead of the one picked before
            picked = [*self.picked[:-1], self.cursor]
            found = filter_by_selection(session.legal, picked)
        if not found:
            self.message = f"{self.cursor} cannot be picked here"
            return
        session.play_or_narrow(found)
        if session.narrowed:
            self.picked, self.at = picked, 0
            self._attend(selectable_cells(found, picked))

    def render(self, columns: int, rows: int) -> list[Line]:
        """The whole screen, every line as wide as asked."""
        if columns < MIN_SCREEN_SIZE[0] or rows < MIN_SCREEN_SIZE[1]:
            words = f"{columns}x{rows} is too small; {MIN_SCREEN_SIZE[0]}x{MIN_SCREEN_SIZE[1]} is needed"
            return [fit_to_width([(words, PLAIN)], columns)]
        p = Position.read(self.session.game.state)
        if self.helping:
            body = [
                line
                for text in (*HELP, "", *KEYS_HELP)
                for line in wrap_paragraph(text, columns) or [[]]
            ]
        else:
            board = draw_board(
                p, self._marks(), columns - MIN_PANEL_WIDTH - 1, rows - 4, centre=self._centre()
            )
            left = max(line_width(line) for line in board)
            panel = self._panel(p, columns - left - 1, rows - 4)
            beside = zip_longest(board, panel, fillvalue=Line())
            body = [[*fit_to_width(drawn, left + 1), *said] for drawn, said in beside]
        body += [[]] * (rows - 4 - len(body))
        lines = [[(self._title(p), REVERSE)], *body[: rows - 4], [], *self._foot()]
        return [fit_to_width(line, columns) for line in lines]

    def _title(self, p: Position) -> str:
        game = self.session.game
        phase = p.phase.replace("_", " ")
        config = f"{get_board_name(game.tables)}_{game.tables.players}p"
        return f" {config} · turn {game.turn} · {self.session.result_text or phase}".ljust(500)

    def _foot(self) -> list[Line]:
        session = self.session
        said = self.message or session.result_text
        if self.input or session.asking_for_file:
            return [[(said, BOLD)], [("> ", BOLD), (self.input, PLAIN), (" ", REVERSE)]]
        keys = _WATCH_KEYS if session.is_spectating else _KEYS
        over = "u take back · s FILE save · ? help · q quit"
        return [[(said, BOLD)], [(over if session.waiting_for == "over" else keys, DIM)]]

    def _centre(self) -> str:
        """The cell that a small screen must show."""
        if self.session.waiting_for == "person" and not self.listing:
            return self.cursor
        pointed = self._pointed()
        return min(pointed) if pointed else self.cursor

    def _pointed(self) -> frozenset[str]:
        """The cells of the choice in question, or else of the last step."""
        if self.session.waiting_for == "person":
            if self.listing:
                return extract_cells(self.session.listed_moves[self.at])
            return frozenset(self.picked) or extract_cells(self.session.hinted)
        steps = (extract_cells(played.text) for played in reversed(self.session.played))
        return next((cells for cells in steps if cells), _NOTHING)

    def _marks(self) -> Highlights:
        session = self.session
        person = session.waiting_for == "person"
        since = session.game.turn - session.game.tables.players + 1
        recent = [extract_cells(played.text) for played in session.played if played.turn >= since]
        return Highlights(
            cursor=self.cursor if person and not self.listing else "",
            picked=self._pointed() if person else _NOTHING,
            last=_NOTHING.union(*(cells for cells in recent if len(cells) <= _MOST_MARKED)),
            open=selectable_cells(session.listed_moves, self.picked) if person else _NOTHING,
        )

    def _asked(self, p: Position) -> str:
        session = self.session
        if session.waiting_for == "over":
            return session.result_text
        if session.waiting_for != "person":
            return f"Seat {p.seat} ({session.player(p.seat)}) is to act"
        if self.listing and session.narrowed:
            return "Which of these?"
        if self.picked:
            return f"From {self.picked[0]}: where to?"
        return build_prompt(p.phase, p.pending, session.legal)

    def _panel(self, p: Position, columns: int, rows: int) -> list[Line]:
        session = self.session
        lines = [*render_scoreboard(p, session.game.tables, session.players, columns), []]
        lines += wrap_paragraph(self._asked(p), columns, BOLD)
        if session.waiting_for == "person":
            lines += wrap_paragraph(f"{self.cursor}: {p.describe(self.cursor)}", columns, DIM)
            lines += [[], *self._list(columns, (rows - len(lines) - 2) * 2 // 3)]
        log: list[Line] = []
        for seat, text in format_turns(session.played[-rows:]):
            log += wrap_paragraph(text, columns, seat_style(seat))
        room = rows - len(lines) - 1
        return [*lines, [], *(log[-room:] if room > 0 else [])]

    def _list(self, columns: int, rows: int) -> list[Line]:
        texts = self.session.listed_moves
        self._page = max(1, rows - 1)
        first = self.at // self._page * self._page
        shown = texts[first : first + self._page]
        shown_range = f"choices {first + 1}-{first + len(shown)} of {len(texts)}"
        lines: list[Line] = [[(shown_range, DIM)]]
        for at, text in enumerate(shown, first):
            here = REVERSE if self.listing and at == self.at else PLAIN
            lines.append([(f"{at + 1:>4} {abbreviate_move(text)}"[:columns], here)])
        return lines


_REST_OF_KEY = 0.05
_ENTER_SCREEN, _LEAVE_SCREEN = "\x1b[?1049h\x1b[?25l", "\x1b[0m\x1b[?25h\x1b[?1049l"
_KEY = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z~]|O[A-Z])|.", re.DOTALL)
_NAMES = {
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
    """The keys in what a terminal sent; what is no key of ours is left out."""
    found = (match.group() for match in _KEY.finditer(text))
    return [name for each in found if (name := _NAMES.get(each, each)).isprintable()]


def run_line_mode(session: Session, lines: Iterable[str], out: TextIO) -> None:
    """Play by lines: print what happened and what is asked, read what to do."""

    def say(*texts: str) -> None:
        for text in texts:
            out.write(text + "\n")
        out.flush()

    def draw() -> None:
        game = session.game
        say(*map(to_plain_text, render_position(game.state, game.tables, session.players)))

    given, seen = iter(lines), (0, "")
    while not session.left:
        while session.waiting_for in ("forced", "computer"):
            say(format_step(session.step()))
        now = (session.game.turn, session.result_text)
        if now != seen:
            seen = now
            draw()
        if not session.asking_for_file:
            p = Position.read(session.game.state)
            asked = f"seat {p.seat}, {p.phase}: {build_prompt(p.phase, p.pending, session.legal)}"
            say(session.result_text or f"{asked}. {len(session.listed_moves)} choices; ? helps")
        line = next(given, None)
        if line is None:
            return
        if normalize_input(line).strip().lower() == "b":
            draw()
        else:
            say(*session.run_command(line))


@contextmanager
def _screen(fd: int) -> Generator[int]:
    """The terminal to ourselves; yields what becomes readable when its size changes."""
    before = termios.tcgetattr(fd)
    resized, wake = os.pipe()
    os.set_blocking(wake, False)
    os.set_blocking(resized, False)

    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    # To be ignored it must have a handler, or none wakes.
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


def _read(fd: int) -> list[str] | None:
    """The keys that are there; None when the terminal is gone."""
    data = os.read(fd, 4096)
    if not data:
        return None
    while data.endswith(b"\x1b") and select.select([fd], [], [], _REST_OF_KEY)[0]:
        data += os.read(fd, 4096)
    return parse_keys(data.decode(errors="ignore"))


def run_full_screen(session: Session, colour: bool) -> None:
    """Play on the terminal until the person leaves."""
    view, fd = View(session), sys.stdin.fileno()
    with _screen(fd) as resized:
        while not session.left:
            size = os.get_terminal_size(sys.stdout.fileno())
            lines = view.render(size.columns, size.lines)
            _write("\x1b[H" + "\r\n".join(to_ansi(line, colour) for line in lines) + "\x1b[J")
            ready, _, _ = select.select([fd, resized], [], [], view.key_timeout)
            if resized in ready:
                os.read(resized, 4096)
            elif not ready:
                view.tick()
            else:
                pressed = _read(fd)
                if pressed is None:
                    return
                for name in pressed:
                    view.handle_key(name)
    print(session.result_text or f"Left in turn {session.game.turn}.")
    if view.message:
        print(view.message)
