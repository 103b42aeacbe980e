"""Helpers for driving and inspecting the dashboard in tests."""

from textual.pilot import Pilot

from ringrift.tui.app import Dashboard
from ringrift.tui.listing import ListingView

SIZE = (80, 24)


async def settle(app: Dashboard, pilot: Pilot[None]) -> None:
    await app.settled.wait()
    await pilot.pause()


def get_notifications(app: Dashboard) -> list[str]:
    return [notification.message for notification in app._notifications]


def get_row_text(app: Dashboard, listing: str, key: str) -> str:
    rows = app.query_one(f"#{listing}", ListingView)._listing.rows
    return " ".join(cell.text for row in rows if row.key == key for cell in row.cells)
