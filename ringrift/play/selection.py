"""Choose one move by pointing at cells, and from a list when cells do not determine it."""

from ringrift.play.move_text import filter_by_selection, selectable_cells, selection_steps
from ringrift.play.position import Position
from ringrift.play.refusals import explain_refusal
from ringrift.play.session import Session

ARROW_OFFSETS = {"left": (-1, 0), "right": (1, 0), "up": (0, -1), "down": (0, 1)}
PAGE_MOVES = 10
_SKIP_PLACEMENT = "skip_placement"


class Selection:
    """The cursor, the chosen cells and the move list in one position.

    Attributes:
        cursor: The cell that Enter selects.
        picked: The cells chosen so far.
        listing: Whether the keys control the move list instead of the cursor.
        at: The index of the highlighted move in the list.
    """

    def __init__(self, session: Session, previous: "Selection | None" = None) -> None:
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
        has_skipped = bool(session.played) and session.played[-1].text == _SKIP_PLACEMENT
        if len(selectable) == 1 and all(map(selection_steps, session.legal)):
            self.picked = list(selectable)
        elif has_skipped and previous is not None and selectable.issuperset(previous.picked[:1]):
            self.picked = previous.picked[:1]
        self._focus_nearest()

    @property
    def selectable(self) -> frozenset[str]:
        return selectable_cells(self._session.listed_moves, self.picked)

    @property
    def highlighted_move(self) -> str:
        return self._session.listed_moves[self.at]

    def find_moves(self, cell: str) -> list[str]:
        """Return the moves that remain if `cell` is chosen next."""
        return filter_by_selection(self._session.listed_moves, [*self.picked, cell])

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
        if self.picked[-1:] == [cell] and not self.selectable:
            session.play_or_narrow([self.highlighted_move])
            return ""
        is_own = self.position.stacks.get(cell, "").endswith(str(self.position.seat))
        if is_own and _SKIP_PLACEMENT in session.legal:
            # The player may mean to move the stack, so do not place a ring without asking.
            self._narrow([cell])
            session.narrowed = [*session.narrowed, _SKIP_PLACEMENT]
            return ""
        return self._pick(cell)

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
