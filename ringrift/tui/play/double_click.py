"""Keep the second click of a double click from activating what the first one put under it."""

from dataclasses import dataclass

from ringrift.tui.draw.lines import Link

DOUBLE_CLICK_S = 0.5
"""The default interval on Windows and macOS."""


@dataclass(frozen=True, slots=True)
class Click:
    """A press of the mouse button on a link, while the game was in the position `state`."""

    x: int
    y: int
    time_s: float
    link: Link
    state: str

    def is_slip_after(self, first: Click) -> bool:
        """Return whether this completes a double click, but would not repeat the first action."""
        is_near = self.y == first.y and abs(self.x - first.x) <= 1
        if not is_near or self.time_s - first.time_s > DOUBLE_CLICK_S:
            return False
        # The same cell means something else after a move, such as paying with its stack.
        has_moved = self.link.kind in ("cell", "move") and self.state != first.state
        return has_moved or self.link != first.link
