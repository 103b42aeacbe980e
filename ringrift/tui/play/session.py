"""An interactive game session: the game, its pending questions and the typed commands."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import count, takewhile
from pathlib import Path
from typing import Literal

import msgspec

from ringrift.base.errors import UserError
from ringrift.base.file_names import require_matching_name
from ringrift.base.format import format_duration
from ringrift.base.paths import expand_home
from ringrift.base.text import normalize_input
from ringrift.engine.config import quote_truncated
from ringrift.engine.game import Game
from ringrift.engine.state import Row
from ringrift.engine.trace import RECORDED, Start, build_record, save_record
from ringrift.player.levels import LEVELS, MAX_LEVEL, MIN_LEVEL, Level
from ringrift.player.speed import MAX_MOVE_S
from ringrift.registry.references import rebase_reference
from ringrift.tui.play.advisors import (
    HINT_STRENGTH,
    SIMULATION_LEVELS,
    Advice,
    Advisor,
    Question,
)
from ringrift.tui.play.move_text import match_moves
from ringrift.tui.play.saved import SETTINGS_FIELD, Settings
from ringrift.tui.play.seats import HUMAN, choose_baseline_move

Waiting = Literal["person", "computer", "forced", "over"]

PAGE_SIZE = 20
_MAX_INDEX_DIGITS = 6
# Hints and computer moves use separate seeds.
_HINT_SALT = 1 << 40
_STEP_SALT = 1 << 20

YES = ("y", "yes")
NO = ("n", "no")
SKIP_PLACEMENT = "skip_placement"
NOT_YOUR_TURN = "It is not your turn"
HELP = (
    "Type a move, part of a move (3,4 5,6 or place 3,4 or skip) or its number in the list.",
    "l [PAGE] lists moves, b shows the board, h gives a hint, u undoes your last move,",
    "r resigns, s FILE saves, q quits, ? shows this help.",
)
MODEL_HELP = "< and > make the model weaker or stronger, w hides or shows the win estimate."
KEYS_HELP = (
    "Arrows move the cursor and space jumps to the next selectable cell.",
    "Enter selects the origin, the destination, then any options. Esc goes back.",
    "Tab switches to the move list: use arrows, PgUp, PgDn and Enter.",
)


@dataclass(frozen=True, slots=True)
class PlayedMove:
    """A move in the game history. `by` records whether it was a human, computer or forced move."""

    text: str
    seat: int
    turn: int
    by: Waiting
    includes_skip: bool = False  # whether the same decision also skipped the placement


class Session:
    """A game, its players and the state of the command interface.

    Computer moves and hints are computed on demand. To keep a screen responsive, set `is_async`,
    run `answer` for each `pending_question` in a thread and pass the result to `record_answer`.

    Args:
        start: The starting position.
        moves: The moves played so far. If the seats are `RECORDED`, they are replayed instead.
        seats: The player in each seat: a built-in name or a key of `models`.
        seed: Random seed for computer players.
        models: The models among the players. The first also gives hints and win estimates.
        simulations: The models' search budget per move.
        level: The models' difficulty level, which replaces `simulations`.
    """

    def __init__(
        self,
        start: Start,
        moves: tuple[str, ...],
        seats: tuple[str, ...],
        seed: int,
        models: Mapping[str, Advisor] | None = None,
        simulations: int = 64,
        level: int | None = None,
    ) -> None:
        self.start = start
        self.seats = seats
        self.seed = seed
        self.models = dict(models or {})
        self.simulations = simulations
        self.level = level
        self.is_async = False
        self.simulation_s = 0.0  # The estimated time of the slowest model's simulations.
        self.shows_estimate = True
        self._estimate: tuple[float, ...] | None = None
        self._answered: tuple[Question, Advice] | None = None
        self._wants_hint = False
        self._replay = moves if RECORDED in seats else None
        self.game = start.game()
        self.played: list[PlayedMove] = []
        self.rows: list[Row] = [self.game.row]  # the position before each move, and the current one
        self.resigned: int | None = None
        self.left = False
        self.asking_for_file = False
        self.narrowed: list[str] = []  # moves that matched the last ambiguous input
        self.hinted = ""
        if self._replay is None:
            for move in moves:
                self._play(move)
        self._saved_key = self._record_key()
        self.own_files: set[Path] = set()
        self.current_file: Path | None = None  # the file that was last saved or resumed
        self._saved_moves = moves

    @property
    def legal(self) -> list[str]:
        """The legal moves, or an empty list if the game or replay is over or a player resigned."""
        return [] if self.resigned or self._is_replay_over else self.game.legal()

    @property
    def _is_replay_over(self) -> bool:
        return self._replay is not None and len(self.played) == len(self._replay)

    @property
    def listed_moves(self) -> list[str]:
        """The moves in the numbered list: the current matches, or else all legal moves."""
        return self.narrowed or self.legal

    @property
    def is_spectating(self) -> bool:
        """Whether all seats are played by the computer."""
        return HUMAN not in self.seats

    @property
    def has_human_move(self) -> bool:
        return any(played.by == "person" for played in self.played)

    def player(self, seat: int) -> str:
        """Return the name of the player in `seat`, accounting for a pie-rule swap."""
        swapped = any(played.text == "swap_sides" for played in self.played)
        return self.seats[2 - seat if swapped else seat - 1]

    def player_label(self, seat: int) -> str:
        """Return the display name of the player in `seat`."""
        name = self.player(seat)
        return self.models[name].label if name in self.models else name

    @property
    def players(self) -> tuple[str, ...]:
        """The display name of each seat's player."""
        return tuple(self.player_label(seat + 1) for seat in range(len(self.seats)))

    @property
    def strength(self) -> Level:
        """The search budget and temperature of the models' moves."""
        return Level(self.simulations, 1.0) if self.level is None else LEVELS[self.level]

    @property
    def strength_text(self) -> str:
        if self.level is None:
            return f"{self.simulations} simulations"
        return f"level {self.level} of {MAX_LEVEL}"

    @property
    def speed_warning(self) -> str:
        """A warning if the models need long for a move at the current strength, or else ""."""
        move_s = self.simulation_s * self.strength.get_simulations(self.game.config)
        if move_s <= MAX_MOVE_S:
            return ""
        return (
            f"This model needs up to {format_duration(move_s)} per move. Press < for a faster "
            "level, or play cpu-champion."
        )

    @property
    def help_lines(self) -> tuple[str, ...]:
        return (*HELP, MODEL_HELP) if self.models else HELP

    @property
    def estimate(self) -> tuple[float, ...] | None:
        """Each seat's latest win probability, or None if unknown, hidden or the game is over."""
        return self._estimate if self.shows_estimate and self.legal else None

    @property
    def waiting_for(self) -> Waiting:
        """The source of the next move, or "over" if the game has ended."""
        if not self.legal:
            return "over"
        if len(self.legal) == 1:
            return "forced"
        return "person" if self.player(self.game.seat) == HUMAN else "computer"

    @property
    def result_text(self) -> str:
        """A description of the result, or an empty string if the game is in progress."""
        if self.resigned:
            return f"Seat {self.resigned} ({self.player_label(self.resigned)}) resigned"
        result = self.game.result
        if result is None:
            return "End of the recorded game" if self._is_replay_over else ""
        reason = f" by {result.reason.replace('_', ' ')}" if result.reason else ""
        ranks = f"; ranks {' '.join(map(str, result.ranking))}" if result.ranking else ""
        return f"Seat {result.winner} ({self.player_label(result.winner)}) won{reason}{ranks}"

    def _play(self, text: str) -> None:
        seat = self.game.seat
        turn = self.game.turn
        by = self.waiting_for
        self.game.play(text)
        self.played.append(PlayedMove(text, seat, turn, by))
        self.rows.append(self.game.row)
        self.narrowed = []
        self.hinted = ""
        self._wants_hint = False

    def skip_and_play(self, move: str) -> None:
        """Skip the placement and play a move, as one decision to undo."""
        self._play(SKIP_PLACEMENT)
        self._play(move)
        self.played[-1] = replace(self.played[-1], includes_skip=True)

    def step(self) -> PlayedMove:
        """Play one forced or computer move and return it."""
        if self._replay is not None:
            self._play(self._replay[len(self.played)])
        elif len(self.legal) == 1:
            self._play(self.legal[0])
        else:
            self._play(self.think().move)
        return self.played[-1]

    def _build_question(self) -> Question:
        """Return the question for the computer's move or, on a human's turn, for a hint."""
        player = self.player(self.game.seat)
        seed = self.seed * 1_000_003 + len(self.played)
        if player != HUMAN:
            return Question(player, self.game.state, self.strength, seed + _STEP_SALT)
        if self.models:
            return Question(next(iter(self.models)), self.game.state, HINT_STRENGTH, None)
        return Question("heuristic", self.game.state, HINT_STRENGTH, seed + _HINT_SALT)

    @property
    def pending_question(self) -> Question | None:
        """The unanswered question that the next move, a hint or the win estimate depends on."""
        waiting = self.waiting_for
        needs_advice = self._wants_hint or (self.shows_estimate and bool(self.models))
        is_needed = needs_advice if waiting == "person" else waiting == "computer"
        if not is_needed or self._replay is not None:
            return None
        question = self._build_question()
        return None if self._answered and self._answered[0] == question else question

    def answer(self, question: Question, game: Game) -> Advice:
        """Compute a move in `game`, which may be a copy. This does not change the session.

        Raises:
            EngineError: The model is unusable.
        """
        if question.player in self.models:
            return self.models[question.player].advise(game, question.strength, question.seed)
        return Advice(choose_baseline_move(question.player, game, question.seed or 0))

    def record_answer(self, question: Question, advice: Advice) -> None:
        """Store an answer, unless the position or strength has changed since the question."""
        if self.legal and question == self._build_question():
            self._answered = (question, advice)
            self._estimate = advice.win_probabilities or self._estimate
            if self._wants_hint:
                self.hinted = advice.move
                self._wants_hint = False

    def think(self) -> Advice:
        """Return the computer's move or hint for the current decision, computing it if needed."""
        question = self._build_question()
        if self._answered is not None and self._answered[0] == question:
            advice = self._answered[1]
        else:
            advice = self.answer(question, self.game)
        self.record_answer(question, advice)
        return advice

    @property
    def moves(self) -> tuple[str, ...]:
        """The game's moves, including those that a replay has not reached yet."""
        return self._replay or tuple(played.text for played in self.played)

    @property
    def settings(self) -> Settings:
        return Settings(self.level, self.simulations, self.shows_estimate)

    def restore(self, settings: Settings, resigned: int | None = None) -> None:
        """Apply saved settings and, if a human is still to move in that seat, a resignation."""
        self.level = settings.level
        self.simulations = settings.simulations
        self.shows_estimate = settings.shows_estimate
        if self.waiting_for == "person" and resigned == self.game.seat:
            self.resigned = resigned
        self._saved_key = self._record_key()

    def _record_key(self) -> tuple[int, str, int | None, Settings]:
        return len(self.played), self.game.state, self.resigned, self.settings

    @property
    def is_saved(self) -> bool:
        """Whether the game has no unsaved changes."""
        return not self.played or self._replay is not None or self._saved_key == self._record_key()

    def run_command(self, line: str) -> list[str]:
        """Run a command or play a typed move, and return the lines to display."""
        if self.asking_for_file:
            return self._save_and_quit(line.strip())
        name = line.split(maxsplit=1)[1:]
        line = normalize_input(line).strip().lower()
        word, _, rest = line.partition(" ")
        if word == "s":
            return [self._save(name[0].strip()) if name else "Usage: s FILE"]
        if word == "l" and (not rest or rest.isdecimal()):
            page = int(rest or 1) if len(rest) <= _MAX_INDEX_DIGITS else 0
            return self.format_page(page) if page else ["Usage: l [PAGE], starting at page 1"]
        if line == "?":
            return list(self.help_lines)
        if line in ("<", ">", "w") and not self.models:
            return ["This command needs a model among the players, as in --seats human,champion"]
        if line in ("<", ">"):
            return self._change_strength(stronger=line == ">")
        handlers = {
            "h": self._show_hint,
            "u": self._undo,
            "r": self._resign,
            "q": self._quit,
            "w": self._toggle_estimate,
        }
        return handlers[line]() if line in handlers else self._handle_move_input(line)

    def format_page(self, number: int) -> list[str]:
        """Format one page of the numbered move list. Pages start at 1."""
        texts = self.listed_moves
        first = (number - 1) * PAGE_SIZE
        lines = [f"{at + 1:>4} {texts[at]}" for at in range(first, len(texts))[:PAGE_SIZE]]
        pages = -(-len(texts) // PAGE_SIZE)
        return [*lines, f"page {number} of {pages}"] if pages > 1 else lines or ["No moves to list"]

    def _show_hint(self) -> list[str]:
        if self.waiting_for != "person":
            return ["Hints are only available on your turn"]
        self._wants_hint = True
        if self.is_async and self.pending_question is not None:
            return ["Looking for a hint…"]
        return [f"Hint: {self.think().move}"]

    def _change_strength(self, *, stronger: bool) -> list[str]:
        if self.level is not None:
            self.level = min(max(self.level + (1 if stronger else -1), MIN_LEVEL), MAX_LEVEL)
            return [f"Difficulty: {self.strength_text}{self._format_speed_warning()}"]
        current = self.simulations
        if stronger:
            self.simulations = min((n for n in SIMULATION_LEVELS if n > current), default=current)
        else:
            self.simulations = max((n for n in SIMULATION_LEVELS if n < current), default=current)
        return [f"Simulations per move: {self.simulations}{self._format_speed_warning()}"]

    def _format_speed_warning(self) -> str:
        return self.speed_warning and f". {self.speed_warning}"

    def _toggle_estimate(self) -> list[str]:
        self.shows_estimate = not self.shows_estimate
        self._estimate = None
        self._answered = None
        return [f"Win estimate {'shown' if self.shows_estimate else 'hidden'}"]

    def _undo(self) -> list[str]:
        if self.resigned:
            self.resigned = None
            return ["Resignation undone"]
        wanted: Waiting = "computer" if self.is_spectating else "person"
        at = max((i for i, played in enumerate(self.played) if played.by == wanted), default=-1)
        if at < 0:
            return ["Nothing to undo"]
        undone = self.played[at].text
        if self.played[at].includes_skip:
            at -= 1
        while len(self.played) > at:
            self.played.pop()
            self.rows.pop()
            self.game.undo()
        self.narrowed = []
        self.hinted = ""
        self._wants_hint = False
        self._estimate = self._answered = None
        return [f"Undid {undone}"]

    def _resign(self) -> list[str]:
        if self.waiting_for != "person":
            return ["You can only resign on your turn"]
        self.resigned = self.game.seat
        self.narrowed = []
        return [self.result_text]

    def _quit(self) -> list[str]:
        if self.is_saved:
            self.left = True
            return []
        self.asking_for_file = True
        return ["Save first? Enter a file name, or leave it empty to quit without saving."]

    def _save_and_quit(self, name: str) -> list[str]:
        self.asking_for_file = False
        answer = normalize_input(name).lower()
        if answer in (*YES, *NO):
            name = self.suggest_file() if answer in YES else ""
        reply = self._save(name) if name else "Quit without saving"
        self.left = not name or self.is_saved
        return [reply]

    def suggest_file(self) -> str:
        """Return the game's file if saving would keep all its moves, or else an unused name."""
        keeps_moves = self.moves[: len(self._saved_moves)] == self._saved_moves
        if self.current_file is not None and keeps_moves:
            return str(self.current_file)
        names = (f"game-{self.seed}{f'-{n}' if n > 1 else ''}.jsonl" for n in count(1))
        return next(name for name in names if not os.path.lexists(name))

    def _save(self, name: str) -> str:
        moves = list(self.moves)
        try:
            path = Path(expand_home(name))
            require_matching_name(path, ".jsonl", ".json", ".gz")
            # Overwrite only files that this session loaded or saved, so a typo cannot destroy data.
            if path.exists() and path.resolve() not in self.own_files:
                return f"Cannot save: {path} already exists. Choose another name."
            seats = tuple(
                rebase_reference(seat, Path(), path.parent) if seat in self.models else seat
                for seat in self.seats
            )
            record = build_record(
                self.start, moves, seats=seats, seed=self.seed, resigned=self.resigned
            )
            record[SETTINGS_FIELD] = msgspec.to_builtins(self.settings)
            save_record(path, record)
        except (OSError, ValueError, RuntimeError, UserError) as error:
            return f"Cannot save: {getattr(error, 'strerror', None) or error}"
        self.own_files.add(path.resolve())
        self.current_file = path
        self._saved_moves = self.moves
        self._saved_key = self._record_key()
        return f"Saved to {path}"

    def _handle_move_input(self, line: str) -> list[str]:
        if self.waiting_for != "person":
            return [self.result_text or NOT_YOUR_TURN]
        if not line:
            self.narrowed = []
            return []
        if line.isdecimal() and len(line) <= _MAX_INDEX_DIGITS:
            if not 1 <= int(line) <= len(self.listed_moves):
                return [f"Enter a number from 1 to {len(self.listed_moves)}"]
            return self.play_or_narrow([self.listed_moves[int(line) - 1]])
        if line in self._recent_forced_moves():
            return []
        return self.play_or_narrow(
            match_moves(self.narrowed, line) or match_moves(self.legal, line), line
        )

    def _recent_forced_moves(self) -> list[str]:
        """Return the forced moves since the last decision, so scripted input can repeat them."""
        steps = takewhile(lambda played: played.by == "forced", reversed(self.played))
        return [played.text for played in steps]

    def play_or_narrow(self, found: list[str], line: str = "") -> list[str]:
        """Play the move if exactly one matched; otherwise list the matches or report an error."""
        if len(found) == 1:
            self._play(found[0])
            return []
        if not found:
            return [f"No legal move matches {quote_truncated(line)}. Type ? for help."]
        self.narrowed = found
        return [f"{len(found)} moves match:", *self.format_page(1)]


def format_step(played: PlayedMove) -> str:
    """Format a played move for line mode."""
    suffix = " (forced)" if played.by == "forced" else ""
    return f"seat {played.seat}: {played.text}{suffix}"


def format_estimate(probabilities: tuple[float, ...]) -> str:
    """Format each seat's win probability for line mode."""
    seats = (f"seat {seat} {share:.0%}" for seat, share in enumerate(probabilities, 1))
    return f"Win estimate: {', '.join(seats)}"
