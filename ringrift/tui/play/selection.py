"""Choose one move by pointing at cells, and from a list when cells do not determine it."""

from dataclasses import replace
from functools import cached_property

from ringrift.tui.play.move_text import (
    extract_cells,
    filter_by_selection,
    match_moves,
    selectable_cells,
    selection_steps,
)
from ringrift.tui.play.position import Position
from ringrift.tui.play.refusals import explain_refusal, explain_typed_move
from ringrift.tui.play.session import SKIP_PLACEMENT, Session

ARROW_OFFSETS = {"left": (-1, 0), "right": (1, 0), "up": (0, -1), "down": (0, 1)}
PAGE_MOVES = 10


class Selection:
    """The cursor, the chosen cells and the move list in one position.

    Attributes:
        cursor: The cell that Enter selects.
        picked: The cells chosen so far.
        listing: Whether the keys control the move list instead of the cursor.
        at: The index of the highlighted move in the list.
    """

    def __init__(self, session: Session, previous: Selection | None = None) -> None:
        self._session = session
        self.position = Position.read(session.game.state)
        board = self.position.board
        center = "0,0,0" if board.is_hex else f"{(board.side - 1) // 2},{(board.side - 1) // 2}"
        self.cursor: str = center if previous is None else previous.cursor
        self.picked: list[str] = []
        self.listing = False
        self.at = 0
        if session.waiting_for != "person":
            return
        selectable = self.selectable
        has_skipped = bool(session.played) and session.played[-1].text == SKIP_PLACEMENT
        carried = previous.picked if has_skipped and previous is not None else []
        if carried and filter_by_selection(session.legal, carried):
            self._narrow(carried)
        elif len(selectable) == 1 and all(map(selection_steps, session.legal)):
            self.picked = list(selectable)
        self._focus_nearest()

    @cached_property
    def _moves_after_skip(self) -> list[str]:
        if SKIP_PLACEMENT not in self._session.legal:
            return []
        game = self._session.game.copy()
        game.play(SKIP_PLACEMENT)
        return game.legal()

    @property
    def skips_placement(self) -> bool:
        """Whether a piece is chosen before the placement, so that a destination skips placing."""
        return bool(self.picked) and SKIP_PLACEMENT in self._session.narrowed

    @property
    def _candidates(self) -> list[str]:
        return self._moves_after_skip if self.skips_placement else self._session.listed_moves

    @property
    def selectable(self) -> frozenset[str]:
        return selectable_cells(self._candidates, self.picked)

    @property
    def placements(self) -> list[str]:
        """The moves that place rings on the chosen cell."""
        moves = self._session.narrowed if self.picked else []
        return [move for move in moves if move.startswith("place_ring")]

    @property
    def highlighted_move(self) -> str:
        return self._session.listed_moves[self.at]

    def find_moves(self, cell: str) -> list[str]:
        """Return the moves that remain if `cell` is chosen next."""
        return filter_by_selection(self._candidates, [*self.picked, cell])

    def handle_key(self, name: str) -> str:
        """Handle a key, and return why it was refused, if it was."""
        if name == "enter" and self.listing:
            self._session.play_or_narrow([self.highlighted_move])
        elif name == "enter":
            return self._pick(self.cursor)
        elif name == " ":
            self._jump_to_selectable()
        elif name == "esc":
            self._narrow(self.picked[:-1])
        elif name == "tab":
            self._toggle_list()
        elif name in ("pgup", "pgdn"):
            self.scroll_list(PAGE_MOVES if name == "pgdn" else -PAGE_MOVES)
        elif name in ARROW_OFFSETS and self.listing:
            self.scroll_list(sum(ARROW_OFFSETS[name]))
        elif name in ARROW_OFFSETS:
            self._move_cursor(*ARROW_OFFSETS[name])
        return ""

    def click(self, cell: str) -> str:
        """Choose a cell with the mouse, and return why it was refused, if it was."""
        session = self._session
        self.cursor = cell
        if self.picked[-1:] == [cell] and cell not in self.selectable:
            if not self.selectable:
                session.play_or_narrow([self.highlighted_move])
            return ""
        is_placing = self.position.phase == "ring_placement" and not self.skips_placement
        if is_placing and self._pick_mover(cell):
            return ""
        if is_placing and len(filter_by_selection(session.legal, [cell])) == 1:
            self._narrow([cell])  # A first click never places a ring.
            return ""
        return self._pick(cell)

    def type_move(self, typed: str) -> str | None:
        """Play a move that is typed before the placement.

        Returns:
            Why it was refused, "" if it was played, or None if the text is not such a move.
        """
        if len(extract_cells(typed)) < 2 or not self._moves_after_skip:
            return None
        if found := match_moves(self._moves_after_skip, typed.lower()):
            self.picked = []
            self._skip_and_play(found)
            return ""
        moving = replace(self.position, phase="movement")
        return explain_typed_move(moving, self._moves_after_skip, typed)

    def _pick_mover(self, cell: str) -> bool:
        """Choose a stack or marker that can move without a placement, or return False."""
        if not filter_by_selection(self._moves_after_skip, [cell]):
            return False
        self._narrow([cell])
        self._session.narrowed.append(SKIP_PLACEMENT)
        self.cursor = cell
        self.listing = False
        return True

    def _pick_destination(self, cell: str) -> str:
        """Move the chosen piece without placing. A wrong cell deselects it, and places nothing."""
        origin = self.picked
        if found := self.find_moves(cell):
            self.picked = [*origin, cell]
            self._skip_and_play(found)
        elif origin == [cell] and self.placements:
            self._session.play_or_narrow(self.placements)
        elif not self._pick_mover(cell):
            self._narrow([])
            return explain_refusal(replace(self.position, phase="movement"), origin, cell)
        return ""

    def _skip_and_play(self, found: list[str]) -> None:
        if len(found) == 1:
            self._session.skip_and_play(found[0])
        else:
            self._session.play_or_narrow([SKIP_PLACEMENT])
            self._session.play_or_narrow(found)

    def point_at(self, move: str) -> None:
        """Put the cursor or the list's highlight on the next choice that leads to a legal move."""
        if move not in filter_by_selection(self._session.listed_moves, self.picked):
            self._narrow([])
        steps = selection_steps(move)[len(self.picked) :]
        self.listing = not steps
        self.at = self._session.listed_moves.index(move)
        if steps:
            self.cursor = min(steps[0])

    def scroll_list(self, by: int) -> None:
        self.listing = True
        self.at = max(0, min(self.at + by, len(self._session.listed_moves) - 1))

    def _toggle_list(self) -> None:
        """Open the list at the first move that the board cannot select, or close it."""
        self.listing = not self.listing
        moves = self._session.listed_moves
        self.at = next((at for at, move in enumerate(moves) if not selection_steps(move)), self.at)

    def _pick(self, cell: str) -> str:
        if self.skips_placement:
            return self._pick_destination(cell)
        session = self._session
        origin = self.picked or ([self.position.must] if self.position.must != "-" else [])
        attempts = (
            (session.listed_moves, [*origin, cell]),
            (session.legal, [*self.picked[:-1], cell]),  # Replace the previous choice.
            (session.legal, [*origin, cell]),  # Typed text may have narrowed the list.
        )
        for moves, picked in attempts:
            if found := filter_by_selection(moves, picked):
                # A stack with one destination still shows it before moving.
                if len(found) == 1 and len(picked) >= min(2, len(selection_steps(found[0]))):
                    session.play_or_narrow(found)
                    return ""
                self._narrow(picked)
                if session.hinted in found:
                    self.point_at(session.hinted)
                return ""
        return explain_refusal(self.position, origin, cell)

    def _narrow(self, picked: list[str]) -> None:
        self.picked = picked
        self.at = 0
        self._session.narrowed = filter_by_selection(self._session.legal, picked) if picked else []
        self._focus_nearest()

    def _focus_nearest(self) -> None:
        """Move the cursor to the nearest selectable cell, or focus the list if there is none."""
        selectable = self.selectable
        places = self.position.coordinates
        x, y = places[self.cursor]
        self.listing = not selectable
        self.cursor = min(
            sorted(selectable),
            key=lambda cell: (places[cell][0] - x) ** 2 + (places[cell][1] - y) ** 2,
            default=self.cursor,
        )

    def _move_cursor(self, dx: int, dy: int) -> None:
        names = {place: cell for cell, place in self.position.coordinates.items()}
        x, y = self.position.coordinates[self.cursor]
        targets = [(x + dx, y + dy)]
        if self.position.board.is_hex and dy:
            # Hex rows are offset, so vertical movement zigzags to keep the cursor in its column.
            targets.insert((y % 2 == 0) == (dy > 0), (x - dy, y + dy))
        self.cursor = next((names[target] for target in targets if target in names), self.cursor)

    def _jump_to_selectable(self) -> None:
        selectable = self.selectable
        cells = [cell for cell in self.position.coordinates if cell in selectable]
        if cells:
            self.listing = False
            here = cells.index(self.cursor) if self.cursor in cells else -1
            self.cursor = cells[(here + 1) % len(cells)]
