"""The state of the full-screen interface, and how keys, clicks and time change it."""

from collections.abc import Callable
from functools import partial
from typing import Any

from ringrift.base.text import normalize_input
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import EngineError
from ringrift.engine.notation import cell_names
from ringrift.engine.trace import RECORDED
from ringrift.tui.draw.lines import Link
from ringrift.tui.play.advisors import Advice, Advisor, Job, Question
from ringrift.tui.play.labels import expand_labels, list_columns
from ringrift.tui.play.move_text import extract_cells, match_moves
from ringrift.tui.play.narration import label_move
from ringrift.tui.play.new_game import NewGameForm, OpenBuiltin, create_branch, create_rematch
from ringrift.tui.play.refusals import explain_typed_move
from ringrift.tui.play.review import Review
from ringrift.tui.play.save_input import parse_save_command, separate_file_name
from ringrift.tui.play.selection import ARROW_OFFSETS, Selection
from ringrift.tui.play.session import NO, NOT_YOUR_TURN, YES, Session
from ringrift.tui.play.turns import list_recent_turns
from ringrift.tui.play.viewport import Viewport

TURN_DELAY_S = 0.7
MOVE_DELAY_S = 0.35
MAX_INPUT_LENGTH = 8192
"""Enough for a move that lists every cell of the largest board."""
_COLUMN_COMMANDS = {
    "h": "get a hint",
    "n": "start a new game",
    "q": "quit",
    "u": "undo",
    "v": "review the game",
    "w": "hide or show the win estimate",
}
"""The immediate commands whose keys are also columns of a large board."""


def refuse_builtin(config: str) -> Advisor:
    raise EngineError(f"No model was provided for {config}. Run `ringrift play` to use one.")


class Controller:
    """Routes input to the game, the review, the new-game dialog or the help.

    Args:
        session: The first game.
        open_builtin: Provides the model for new games, and for reviewing games without a model.
    """

    def __init__(self, session: Session, open_builtin: OpenBuiltin = refuse_builtin) -> None:
        self._open_builtin = open_builtin
        self.help_page: int | None = None
        self.hovered: Link | None = None
        self._begin(session)

    def _begin(self, session: Session) -> None:
        self.session = session
        self.selection = Selection(session)
        self.board = self.selection.position.board.name
        self.viewport = Viewport(self.board)
        self.review: Review | None = None
        self.form: NewGameForm | None = None
        self.input = ""
        self._was_hint_key = False
        self.message = ""
        self.paused = session.is_spectating
        self.autoplay = False
        self.error: EngineError | None = None  # why a model cannot play
        self.next_session: Session | None = None  # starts once the save prompt is answered
        self._seen = (len(session.played), session.resigned)
        self._reveal_recent_turns()

    def _replace_session(self, create: Callable[[], Session]) -> None:
        try:
            session = create()
        except EngineError as error:
            self.message = str(error)
            return
        session.is_async = self.session.is_async
        self._leave(session)

    def _leave(self, next_session: Session | None) -> None:
        """Start another game or quit, but first offer to save any changes."""
        self.message = ""
        if self.has_unsaved_game:
            self.next_session = next_session
            self.session.asking_for_file = True
        elif next_session is None:
            self.session.left = True
        else:
            self._begin(next_session)

    def _answer_save_prompt(self, answer: str) -> None:
        session = self.session
        self.input = ""
        (reply,) = session.run_command(answer.strip() or YES[0])
        session.asking_for_file = not session.left  # After a failure, ask for another name.
        if session.left and self.next_session is not None:
            self._begin(self.next_session)
            reply = reply if session.is_saved else ""
        self.message = reply

    @property
    def has_unsaved_game(self) -> bool:
        """Whether leaving would lose more than the computer's opening before a human's turn."""
        session = self.session
        return (session.is_spectating or session.has_human_move) and not session.is_saved

    @property
    def input_notice(self) -> str:
        """What Enter will do with the typed text, unless that is a move."""
        session = self.session
        name = parse_save_command(self.input)
        question = ""
        if session.asking_for_file:
            name = self.input.strip()
            if name.lower() in NO:
                return "Enter discards this game."
            name = "" if name.lower() in YES else name
            question = "Save first? "
        if name is None and self._needs_enter(self.input):
            return f"Press Enter to {_COLUMN_COMMANDS[self.input]}, or type a row number."
        if name is None:
            return "Press Enter to resign." if self.input == "r" else ""
        if name:
            return f"{question}Enter saves to {name}"
        return f"{question}Enter saves to {session.suggest_file()}, or type another name."

    def _needs_enter(self, key: str) -> bool:
        """Return whether a command's key could also begin a cell, such as `w13`."""
        session = self.session
        # A cell can be typed ahead, while the computer moves.
        takes_moves = self.shows_game and not session.is_spectating and bool(session.legal)
        is_column = key in _COLUMN_COMMANDS and key in list_columns(self.board)
        return takes_moves and is_column and is_large_board(session.game.config)

    @property
    def is_typing(self) -> bool:
        return bool(self.input) or self.session.asking_for_file

    @property
    def shows_game(self) -> bool:
        return self.help_page is None and self.form is None and self.review is None

    @property
    def is_choosing(self) -> bool:
        """Whether the screen offers moves to a human."""
        return self.shows_game and self.session.waiting_for == "person"

    @property
    def offers_rematch(self) -> bool:
        return self.session.waiting_for == "over" and RECORDED not in self.session.seats

    # Time and background work.

    @property
    def key_timeout(self) -> float | None:
        """Seconds to wait before calling `tick`, or None if no move is due."""
        session = self.session
        waiting = session.waiting_for
        if self.is_typing or not self.shows_game or waiting in ("person", "over") or session.left:
            return None
        if session.is_async and session.pending_question is not None:
            return None
        if session.is_spectating and self.paused:
            return TURN_DELAY_S if self.autoplay else None
        return 0.0 if waiting == "forced" or session.is_spectating else MOVE_DELAY_S

    def tick(self) -> None:
        """Play the next forced or computer move."""
        turn = self.session.game.turn
        self.session.step()
        self.paused = self.session.game.turn != turn
        if self.message == NOT_YOUR_TURN:
            self.message = ""
        self._sync_selection()

    def next_job(self) -> Job[Any] | None:
        """Return the analysis that the screen is waiting for. Run one job at a time."""
        if self.review is not None:
            return self.review.next_job()
        session = self.session
        if self.error is not None or (question := session.pending_question) is None:
            return None
        return Job(
            partial(session.answer, question, session.game.copy()),
            partial(self._record_answer, session, question),
            partial(self._record_error, session),
        )

    def _record_answer(self, session: Session, question: Question, advice: Advice) -> None:
        hinted = self.session.hinted
        session.record_answer(question, advice)
        if self.session.hinted != hinted and not self.session.asking_for_file:
            self._show_hint()

    def _record_error(self, session: Session, error: EngineError) -> None:
        if session is self.session:
            self.error = error  # The user can still save the game.

    # Input.

    def handle_key(self, name: str) -> None:
        """Handle a key press, given as a character or a key name such as "enter"."""
        # `h` is the hint key, but also a column of every board. `h4` must not play move 4.
        if self._was_hint_key and name.isdecimal() and not self.selection.listing:
            self.input = "h"
        self._was_hint_key = name == "h" and self.is_choosing and not self.is_typing
        self.hovered = None
        self.message = ""
        if name == "ctrl-c" and self.session.asking_for_file and self.next_session is None:
            self._answer_save_prompt(NO[0])
        elif name == "ctrl-c":
            self.input = ""
            self._leave(None)
        elif self.is_typing:
            self._edit_input(name)
        elif self.help_page is not None:
            step = {"tab": 1, "down": 1, "pgdn": 1, "up": -1, "pgup": -1}.get(name)
            self.help_page = None if step is None else self.help_page + step
        elif self.form is not None:
            self._handle_form_key(self.form, name)
        elif name == "?":
            self.help_page = 0
        elif self._needs_enter(name):
            self.input = name
        elif name in ("n", "q"):
            self._submit(name)
        elif name.startswith("shift-"):
            self.viewport.scroll(*ARROW_OFFSETS.get(name.removeprefix("shift-"), (0, 0)))
        elif self.review is not None:
            self._handle_review_key(self.review, name)
        else:
            self._handle_game_key(name)
        self._sync_selection()

    def handle_click(self, link: Link) -> None:
        if link.kind == "key":
            self.handle_key(link.key)
            if self.input == link.key and self._needs_enter(link.key):
                self.handle_key("enter")
        elif link.kind == "answer" and self.session.asking_for_file:
            self._answer_save_prompt(link.key)
        elif self.is_typing:
            return
        elif link.kind == "option" and self.form is not None:
            self.form.choose(link.table, link.key)
        elif link.kind == "turn" and self.review is not None:
            self.review.seek(int(link.key))
        elif link.kind == "move" and self.is_choosing and link.key in self.session.legal:
            self.message = ""
            self.session.play_or_narrow([link.key])
        elif link.kind == "cell" and self.is_choosing:
            self.message = self.selection.click(self.get_cell(link))
        elif link.kind == "cell" and self.shows_game and self.session.legal:
            self.message = NOT_YOUR_TURN
        self._sync_selection()

    def handle_drop(self, origin: Link, target: Link) -> None:
        """Finish dragging the chosen piece. Any other drag does nothing."""
        if origin.kind == target.kind == "cell" and self.is_choosing:
            is_picked = self.selection.picked == [self.get_cell(origin)]
            if is_picked and self.get_cell(target) in self.selection.selectable:
                self.handle_click(target)

    def handle_hover(self, link: Link | None) -> None:
        self.hovered = link
        if link is not None and link.kind == "cell" and not self.is_typing:
            self.message = ""  # Its line now describes the cell.
            self.selection.cursor = self.get_cell(link)

    def handle_wheel(self, link: Link | None, across: int, down: int) -> None:
        """Scroll the move list, the review or the board, whichever is under the pointer."""
        kind = None if link is None else link.kind
        self.hovered = None
        if kind == "move" and self.is_choosing:
            self.selection.scroll_list(down)
        elif kind != "cell" and self.review is not None:
            self.review.seek(self.review.at + down)
        else:
            self.viewport.scroll(across, down)

    def handle_paste(self, text: str) -> None:
        """Type pasted text, without treating its letters as shortcuts."""
        for line in text.splitlines(keepends=True):
            if self.session.left or not (self.shows_game or self.is_typing):
                return
            self._append_input("".join(filter(str.isprintable, line)))
            if self.input and line.endswith(("\r", "\n")):
                self.handle_key("enter")
                while self.key_timeout == 0:
                    self.tick()

    def get_cell(self, link: Link) -> str:
        return cell_names(self.board)[int(link.key)]

    def _handle_form_key(self, form: NewGameForm, name: str) -> None:
        if name == "enter":
            self._replace_session(partial(form.create_session, self._open_builtin))
        elif name in ("esc", "q"):
            self.form = None
        else:
            form.handle_key(name)

    def _handle_review_key(self, review: Review, name: str) -> None:
        turn = review.turn
        if name in ("esc", "v"):
            self.review = None
            self._reveal_recent_turns()
        elif name == "s":
            self.input = name
        elif name == "c" and turn is None and not review.position.seat:
            self.message = "The game is over in this position. Step back to continue it."
        elif name == "c":
            count = len(self.session.moves) if turn is None else turn.first
            seat = review.position.seat if turn is None else turn.seat
            self._replace_session(
                partial(create_branch, self.session, count, seat, self._open_builtin)
            )
        else:
            review.handle_key(name)

    def _handle_game_key(self, name: str) -> None:
        session = self.session
        if name in ("h", "u", "w", "<", ">"):
            self._run_command(name)
        elif name == "v":
            self._open_review()
        elif name == "m" and self.offers_rematch:
            self._replace_session(partial(create_rematch, session))
        elif session.is_spectating and name in (" ", "enter", "a"):
            self.autoplay = name == "a" and not self.autoplay
            self.paused = False
        elif len(name) == 1 and name != " ":
            self.input = name
        elif self.is_choosing:
            self.message = self.selection.handle_key(name)
            self._sync_selection()
            self._reveal_selection()
        elif name in ARROW_OFFSETS:
            self.viewport.scroll(*ARROW_OFFSETS[name])

    def _open_review(self) -> None:
        session = self.session
        if not session.moves:
            self.message = "There are no moves to review yet"
            return
        model = next(iter(session.models.values()), None)
        config = session.game.config
        self.review = Review(session, lambda: model or self._open_builtin(config), self.viewport)

    def _edit_input(self, name: str) -> None:
        if name == "enter":
            line = self.input
            self.input = ""
            self._submit(line)
        elif name == "esc":
            self.input = ""
            self.next_session = None
            self.session.asking_for_file = False
        elif name == "backspace":
            self.input = self.input[:-1]
        elif name == "ctrl-u":
            self.input = ""
        elif len(name) == 1:
            self._append_input(name)

    def _append_input(self, text: str) -> None:
        typed = (self.input + text)[:MAX_INPUT_LENGTH]
        # Pasted text such as "some words" is not a press of the save key.
        may_save = bool(self.input) and not self.session.asking_for_file
        is_cell = typed[1:2].isdecimal() and "s" in list_columns(self.board)
        self.input = separate_file_name(typed) if may_save and not is_cell else typed

    def _submit(self, line: str) -> None:
        session = self.session
        if session.asking_for_file:
            self._answer_save_prompt(line)
        elif (name := parse_save_command(line)) is not None:
            (self.message,) = session.run_command(f"s {name or session.suggest_file()}")
        elif normalize_input(line).strip().lower() == "q":
            self._leave(None)
        elif line == "n":
            self.form = NewGameForm(session)
        elif line == "v":
            self._open_review()
        else:
            self._run_command(expand_labels(self.board, line))

    def _run_command(self, line: str) -> None:
        session = self.session
        narrowed = session.narrowed
        refusal = None
        if self.is_choosing and not match_moves(session.legal, line.lower()):
            if (reply := self.selection.type_move(line)) is not None:
                self.message = reply
                return
            refusal = explain_typed_move(self.selection.position, session.legal, line)
        played = list(session.played)
        replies = session.run_command(line)
        self.message = (refusal or replies[0]) if replies else ""
        if undone := played[len(session.played) :]:
            move = next(each.text for each in reversed(undone) if each.by == undone[0].by)
            self.message = f"Undone: {label_move(self.board, move)}"
        if session.narrowed is not narrowed:
            self.selection.picked = []
            self.selection.at = 0
        if line == "h" and session.hinted and self.is_choosing:
            self._show_hint()

    def _show_hint(self) -> None:
        self.message = f"Hint: {label_move(self.board, self.session.hinted)}"
        self.selection.point_at(self.session.hinted)
        self._reveal_selection()

    def _sync_selection(self) -> None:
        """Start a new selection if the position has changed."""
        now = (len(self.session.played), self.session.resigned)
        if now != self._seen:
            self._seen = now
            self.hovered = None
            self.review = None
            self.selection = Selection(self.session, self.selection)
            self._reveal_recent_turns()

    def _reveal_recent_turns(self) -> None:
        turns = reversed(list_recent_turns(self.session))
        cells = [cell for turn in turns for cell in turn.path]
        # At the start of a turn, the opponent's move matters more than the cursor.
        if self.is_choosing and self.selection.position.phase != "ring_placement":
            cells.append(self.selection.cursor)
        self.viewport.reveal([self.selection.cursor, *cells])

    def _reveal_selection(self) -> None:
        selection = self.selection
        if selection.listing:
            self.viewport.reveal(sorted(extract_cells(selection.highlighted_move)))
        else:
            self.viewport.reveal([selection.cursor])
