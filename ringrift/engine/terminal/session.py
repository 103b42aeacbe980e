"""One game with its seats, and everything that a typed line or picked cells can ask for."""

import json
from dataclasses import dataclass
from itertools import groupby, takewhile
from pathlib import Path
from typing import Literal

import numpy as np

from ringrift.engine.baselines import BASELINES, RANDOM_NAME, find_baseline
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.game import Game
from ringrift.engine.heuristic import TURN_NAME
from ringrift.engine.kernels import legal_moves, new_scratch
from ringrift.engine.rng import seed_rng
from ringrift.engine.terminal.textfile import normalize_input
from ringrift.engine.terminal.trace import Start, build_record

# Of choices with cells: what lists call them, and which of their words a person picks, in order.
# What is not picked on the board, as counts and options, is chosen from the list of what remains.
_CHOICES = {
    "place_ring": ("place", (1,)),
    "move_stack": ("move", (1, 2)),
    "overtaking_capture": ("capture", (1, 3)),
    "continue_capture_segment": ("capture on", (1, 3)),
    "recovery_slide": ("recover", (2, 3, -1)),
    "process_line": ("line", (1,)),
    "choose_line_option": ("line option", (2,)),
    "eliminate_rings_from_stack": ("pay", (2,)),
    "choose_territory_option": ("territory", (1,)),
    "forced_elimination": ("give up", (1,)),
}


def selection_steps(text: str) -> tuple[frozenset[str], ...]:
    """The cells that mean this choice, one set a step: any cell of a list stands for it."""
    words = text.split(" ")
    _, picked = _CHOICES.get(words[0], ("", ()))
    return tuple(frozenset(words[at].split(";")) for at in picked)


def extract_cells(text: str) -> frozenset[str]:
    """Every cell that a choice names."""
    return frozenset(cell for word in text.split(" ") for cell in word.split(";") if "," in cell)


def filter_by_selection(texts: list[str], picked: list[str]) -> list[str]:
    """The choices that begin with these picked cells."""
    n = len(picked)
    return [
        text
        for text in texts
        if len(steps := selection_steps(text)) >= n
        and all(cell in step for cell, step in zip(picked, steps, strict=False))
    ]


def selectable_cells(texts: list[str], picked: list[str]) -> frozenset[str]:
    """The cells that can be picked next."""
    steps = [selection_steps(text) for text in filter_by_selection(texts, picked)]
    return frozenset(
        cell for step in steps if len(step) > len(picked) for cell in step[len(picked)]
    )


def _part_fits(typed: str, word: str) -> bool:
    if "," in word:
        return any(cell == typed or cell.startswith(typed + ",") for cell in word.split(";"))
    return word.startswith(typed) or typed in word.split("_")


def _fits(typed: list[str], words: list[str], exact: bool) -> bool:
    """Whether the typed words stand for words of a choice, in their order."""
    rest = iter(words)
    return all(
        any(part == word or (not exact and _part_fits(part, word)) for word in rest)
        for part in typed
    )


def match_moves(texts: list[str], typed: str) -> list[str]:
    """The choices that a typed line means: the very text, else whole words, else parts of words."""
    if typed in texts:
        return [typed]
    words = typed.split()
    if not words:
        return []
    for exact in (True, False):
        found = [text for text in texts if _fits(words, text.split(" "), exact)]
        if found:
            return found
    return []


def abbreviate_move(text: str) -> str:
    """A choice in fewer letters, for lists and logs."""
    first, *words = text.split(" ")
    name, _ = _CHOICES.get(first, (first.removesuffix("_action").replace("_", " "), ()))
    shown = [name]
    for word in words:
        cells = word.split(";")
        many = f"{cells[0]}..{cells[-1]} ({len(cells)} cells)"
        shown.append(many if len(cells) > 1 else word)
    return " ".join(shown)


def build_prompt(phase: str, pending: str, texts: list[str]) -> str:
    """What the seat to act is asked, in words."""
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
        most = max((int(t[-1]) for t in texts if t.startswith("place")), default=0)
        return f"Place {'1-' if most > 1 else ''}{most or 'no'} ring{'s'[: most - 1]}{alternative}"
    if phase == "movement":
        recovering = any(kind == "recovery_slide" for kind in kinds)
        moving = "Move or capture" if "overtaking_capture" in kinds else "Move a stack"
        return ("Recover: slide a marker" if recovering else moving) + alternative
    return {
        "capture": "Capture, or stop here",
        "chain_capture": "Capture on",
        "line_processing": "Choose a line",
        "territory_processing": "Claim a territory, or stop",
        "forced_elimination": "Give up the cap of a stack",
    }.get(phase, "")


HUMAN = "human"
_NAMES = {"random": RANDOM_NAME, "heuristic": TURN_NAME}
"""What people say, and which player and version that is today; they may say that, too."""


def parse_seats(text: str | None, count: int) -> tuple[str, ...]:
    """The seats named in `human,heuristic`; by default one person and heuristics."""
    if text is None:
        return (HUMAN, *["heuristic"] * (count - 1))
    seats = tuple(seat.strip() for seat in normalize_input(text).lower().split(","))
    names = [HUMAN, *sorted([*_NAMES, *BASELINES])]
    for seat in seats:
        if seat not in names:
            raise EngineError(
                f"seat {quote_truncated(seat)} is unknown; use one of {', '.join(names)}."
            )
    if len(seats) != count:
        raise EngineError(f"seats names {len(seats)} players; this game has {count} seats.")
    return seats


def choose_baseline_move(name: str, game: Game, seed: int) -> str:
    """What the player of that name would play; the same seed chooses the same."""
    tables, row = game.tables, game.row
    scratch = new_scratch(tables)
    n = legal_moves(tables, row, scratch.moves, scratch)
    moves = np.array(scratch.moves[:n])
    player = find_baseline(_NAMES.get(name, name))(tables)
    return game.legal()[player.choose(row, moves, seed_rng(seed))]


Waiting = Literal["person", "computer", "forced", "over"]

PAGE_SIZE = 20
_DIGITS = 6
_HINT_SALT, _STEP_SALT = 1 << 40, 1 << 20  # apart, so that a hint costs no player its luck

HELP = (
    "Type a move or any part of it: 3,4 5,6 or place 3,4 or skip; or the number of a choice.",
    "l [PAGE] lists the choices, b draws the board, h gives a hint, u takes back the last",
    "decision of a person, r resigns, s FILE saves, q leaves, ? shows this.",
)
KEYS_HELP = (
    "On the board: arrows move, space jumps to the next cell that can be picked,",
    "Enter picks: first from where, then to where, then what remains. Esc goes back.",
    "Tab goes to the list of choices: arrows, PgUp, PgDn, Enter.",
    "●4/2 stack: owner, height, cap, which is left out when all rings are the owner's",
    "• marker   ▒1▒ territory of seat 1   + and underlined: can be picked",
    "[ ] cursor   { } picked   ( ) must move   ‹ › cells of the last moves",
)


@dataclass(frozen=True, slots=True)
class PlayedMove:
    """One step of the game: who made it, in which turn, and whether there was a choice."""

    text: str
    seat: int
    turn: int
    by: Waiting


class Session:
    """A game, who sits where, and what a person has asked for so far."""

    def __init__(
        self, start: Start, moves: tuple[str, ...], seats: tuple[str, ...], seed: int
    ) -> None:
        self.start, self.seats, self.seed = start, seats, seed
        self.game = start.game()
        self.played: list[PlayedMove] = []
        self.resigned: int | None = None
        self.left = False
        self.asking_for_file = False
        self.narrowed: list[str] = []  # choices that the last line meant, when several
        self.hinted = ""
        for move in moves:
            self._play(move)
        self._kept = self._record_key()
        self.own_files: set[Path] = set()

    @property
    def legal(self) -> list[str]:
        """The choices of the seat to act; none when nobody is."""
        return [] if self.resigned else self.game.legal()

    @property
    def listed_moves(self) -> list[str]:
        """The choices that numbers mean."""
        return self.narrowed or self.legal

    @property
    def is_spectating(self) -> bool:
        """Whether no person plays."""
        return HUMAN not in self.seats

    def player(self, seat: int) -> str:
        """Who plays a seat; the pie rule changes places."""
        swapped = any(played.text == "swap_sides" for played in self.played)
        return self.seats[2 - seat if swapped else seat - 1]

    @property
    def players(self) -> tuple[str, ...]:
        return tuple(self.player(seat + 1) for seat in range(len(self.seats)))

    @property
    def waiting_for(self) -> Waiting:
        """Whose turn it is to do something."""
        if not self.legal:
            return "over"
        if len(self.legal) == 1:
            return "forced"
        return "person" if self.player(self.game.seat) == HUMAN else "computer"

    @property
    def result_text(self) -> str:
        """How the game ended; empty while it runs."""
        if self.resigned:
            return f"Seat {self.resigned} ({self.player(self.resigned)}) resigned"
        result = self.game.result
        if result is None:
            return ""
        reason = f" by {result.reason.replace('_', ' ')}" if result.reason else ""
        ranks = f"; ranks {' '.join(map(str, result.ranking))}" if result.ranking else ""
        return f"Seat {result.winner} ({self.player(result.winner)}) won{reason}{ranks}"

    def _play(self, text: str) -> None:
        seat, turn, by = self.game.seat, self.game.turn, self.waiting_for
        self.game.play(text)
        self.played.append(PlayedMove(text, seat, turn, by))
        self.narrowed, self.hinted = [], ""

    def step(self) -> PlayedMove:
        """Play what nobody has to be asked about: the only choice, or a computer's."""
        text = self.legal[0]
        if len(self.legal) > 1:
            text = self._chosen_by(self.player(self.game.seat), _STEP_SALT)
        self._play(text)
        return self.played[-1]

    def _chosen_by(self, name: str, salt: int) -> str:
        return choose_baseline_move(
            name, self.game, self.seed * 1_000_003 + len(self.played) + salt
        )

    def _record_key(self) -> tuple[int, str, int | None]:
        return len(self.played), self.game.state, self.resigned

    @property
    def is_saved(self) -> bool:
        """Whether nothing would be lost by leaving."""
        return not self.played or self._kept == self._record_key()

    def run_command(self, line: str) -> list[str]:
        """Do what a typed line asks for, and say so."""
        if self.asking_for_file:
            return self._leave(line.strip())
        name = line.split(maxsplit=1)[1:]
        line = normalize_input(line).strip().lower()
        word, _, rest = line.partition(" ")
        if word == "s":
            return [self._save(name[0].strip()) if name else "s needs the name of a file"]
        if word == "l" and (not rest or rest.isdecimal()):
            return self.format_page(int(rest or 1))
        if line == "?":
            return list(HELP)
        asked = {"h": self._hint, "u": self._undo, "r": self._resign, "q": self._quit}
        return asked[line]() if line in asked else self._choose(line)

    def format_page(self, number: int) -> list[str]:
        """Some of the listed choices, with their numbers."""
        texts = self.listed_moves
        first = (number - 1) * PAGE_SIZE
        lines = [f"{at + 1:>4} {texts[at]}" for at in range(first, len(texts))[:PAGE_SIZE]]
        pages = -(-len(texts) // PAGE_SIZE)
        return [*lines, f"page {number} of {pages}"] if pages > 1 else lines or ["no choices"]

    def _hint(self) -> list[str]:
        if self.waiting_for != "person":
            return ["there is nothing to choose now"]
        self.hinted = self.hinted or self._chosen_by("heuristic", _HINT_SALT)
        return [f"hint: {self.hinted}"]

    def _undo(self) -> list[str]:
        if self.resigned:
            self.resigned = None
            return ["the resignation is taken back"]
        wanted: Waiting = "computer" if self.is_spectating else "person"
        at = max((i for i, played in enumerate(self.played) if played.by == wanted), default=-1)
        if at < 0:
            return ["there is no decision to take back"]
        taken = self.played[at].text
        while len(self.played) > at:
            self.played.pop()
            self.game.undo()
        self.narrowed, self.hinted = [], ""
        return [f"taken back: {taken}"]

    def _resign(self) -> list[str]:
        if self.waiting_for != "person":
            return ["there is nobody to resign now"]
        self.resigned = self.game.seat
        self.narrowed = []
        return [self.result_text]

    def _quit(self) -> list[str]:
        if self.is_saved:
            self.left = True
            return []
        self.asking_for_file = True
        return ["Save first? Type the name of a file, or nothing to leave without."]

    def _leave(self, name: str) -> list[str]:
        self.asking_for_file = False
        reply = self._save(name) if name else "left without saving"
        self.left = not name or self.is_saved
        return [reply]

    def _save(self, name: str) -> str:
        moves = [played.text for played in self.played]
        seats, seed, resigned = self.seats, self.seed, self.resigned
        found = build_record(self.start, moves, seats=seats, seed=seed, resigned=resigned)
        try:
            path = Path(name).expanduser()
            # A slip of the finger must not cost a file that is not ours.
            if path.exists() and path.resolve() not in self.own_files:
                return f"not saved: {path} is there already; give another name"
            part = path.with_name(path.name + ".part")
            part.write_text(json.dumps(found, separators=(",", ":")) + "\n")
            part.replace(path)
        except (OSError, ValueError, RuntimeError) as error:
            return f"not saved: {getattr(error, 'strerror', None) or error}"
        self.own_files.add(path.resolve())
        self._kept = self._record_key()
        return f"saved to {path}"

    def _choose(self, line: str) -> list[str]:
        if self.waiting_for != "person":
            return [self.result_text or "wait for the others"]
        if not line:
            self.narrowed = []
            return []
        if line.isdecimal() and len(line) <= _DIGITS:
            if not 1 <= int(line) <= len(self.listed_moves):
                return [f"there are {len(self.listed_moves)} choices, from 1 on"]
            return self.play_or_narrow([self.listed_moves[int(line) - 1]])
        if line in self._just_forced():
            return []
        return self.play_or_narrow(
            match_moves(self.narrowed, line) or match_moves(self.legal, line), line
        )

    def _just_forced(self) -> list[str]:
        """What played itself since the last decision: a script of all moves names it too."""
        steps = takewhile(lambda played: played.by == "forced", reversed(self.played))
        return [played.text for played in steps]

    def play_or_narrow(self, found: list[str], line: str = "") -> list[str]:
        """Play the one choice found, or list the several."""
        if len(found) == 1:
            self._play(found[0])
            return []
        if not found:
            return [f"no choice is {quote_truncated(line)}; ? helps"]
        self.narrowed = found
        return [f"{len(found)} choices are meant:", *self.format_page(1)]


def format_step(played: PlayedMove) -> str:
    """A step in words, for the plain mode."""
    why = " (the only choice)" if played.by == "forced" else ""
    return f"seat {played.seat}: {played.text}{why}"


def format_turns(played: list[PlayedMove]) -> list[tuple[int, str]]:
    """The seat and the words of every turn; what was forced stands in brackets."""
    turns: list[tuple[int, str]] = []
    for (turn, seat), steps in groupby(played, key=lambda step: (step.turn, step.seat)):
        words: list[str] = []
        for forced, same in groupby(steps, key=lambda step: step.by == "forced"):
            brought = ", ".join(abbreviate_move(step.text) for step in same)
            words.append(f"({brought})" if forced else brought)
        turns.append((seat, f"{turn}. {', '.join(words)}"))
    return turns
