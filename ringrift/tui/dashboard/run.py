"""Start the dashboard in a terminal, or render one screen as an image, text or JSON."""

import gc
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any, Final

from ringrift.base.writing import atomic_write
from ringrift.client import Address, AsyncClient, Client, ClientError
from ringrift.present.status_summary import format_summary
from ringrift.registry.connection import Warn
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.panels.join_requests import draw_join_banner
from ringrift.tui.dashboard.screen_names import ScreenName
from ringrift.tui.dashboard.screens import PAGES
from ringrift.tui.dashboard.session import Session
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.dashboard.svg import position_text
from ringrift.tui.draw.lines import fit, to_plain
from ringrift.wire.details import AccessView
from ringrift.wire.views import StatusView

REPORT_HEIGHT: Final = 40
JSON_EVENTS: Final = 40
SCREENSHOT_TIMEOUT_S: Final = 15.0


def create_session(screen: ScreenName) -> Session:
    """Return a session that starts on a screen."""
    session = Session("nodes" if screen == "members" else screen)
    session.state.alternate = screen == "members"
    return session


async def attach(
    address: Address,
    find_node: Callable[[StatusView | None, Address | None, Warn], Address],
    *,
    readonly: bool = False,
    owns_node: bool = False,
    screen: ScreenName = "overview",
) -> None:
    """Show the dashboard until the user quits. See `Connection` for `find_node`."""
    from ringrift.tui.dashboard.app import Dashboard

    # A full garbage collection delays a key press by about 70 ms on a large cluster. Exclude the
    # imported modules from it, and run it less often.
    gc.freeze()
    gc.set_threshold(10_000)

    def find(status: StatusView | None, failed: Address | None) -> Address:
        return find_node(status, failed, partial(app.notify, severity="warning", markup=False))

    async with aclosing(Connection(address, find)) as connection:
        session = create_session(screen)
        app = Dashboard(connection, readonly=readonly, owns_node=owns_node, session=session)
        await app.run_async()
    if app.return_code:  # Textual has already printed the error.
        raise SystemExit(app.return_code)


async def save_screenshot(
    address: Address,
    target: Path,
    *,
    size: tuple[int, int],
    screen: ScreenName,
    keys: Sequence[str] = (),
) -> None:
    """Write a screen as an SVG image with `size` columns and lines, after pressing `keys`."""
    from ringrift.tui.dashboard.app import Dashboard

    async with aclosing(Connection(address)) as connection:
        app = Dashboard(connection, session=create_session(screen), color_system="truecolor")

        async def capture(pilot: Any) -> None:
            await app.wait_until_loaded(SCREENSHOT_TIMEOUT_S)
            for key in keys:
                await pilot.press(key)
                await app.wait_until_loaded(SCREENSHOT_TIMEOUT_S)
            await pilot.pause(0.1)
            with atomic_write(target) as file:
                file.write(position_text(app.export_screenshot()).encode())
            app.exit()

        await app.run_async(headless=True, size=size, auto_pilot=capture)


async def render_text(client: AsyncClient, screen: ScreenName, width: int) -> str:
    """Return a screen as plain text, with every row of its tables. Raises `ClientError`."""
    status, session = await client.status(), create_session(screen)
    access = AccessView(role="report", actions=False, logs=False)
    results: dict[queries.Query[Any], Any] = {}
    errors: dict[queries.Query[Any], str] = {}
    while True:  # A page may need further queries once it has the results of its first ones.
        data = ClusterData(status, access, results, errors)
        lines = session.draw_page(data, width, REPORT_HEIGHT, plain=True)
        missing = {queries.MODELS, *session.queries} - results.keys() - errors.keys()
        if not missing:
            break
        for query in missing:
            try:
                results[query] = await query.fetch(client, None)
            except ClientError as error:
                errors[query] = str(error)
    heading = f"{format_summary(status)} · ringrift {status.version} on {status.name}"
    body = "\n".join(
        to_plain(fit(line, width)).rstrip() for line in [*draw_join_banner(data), *lines]
    )
    return f"{heading[:width]}\n\n{body.rstrip()}\n"


def collect_responses(client: Client, screen: ScreenName) -> dict[str, object]:
    """Return the API responses that a screen is based on, by name. Raises `ClientError`."""
    responses: dict[str, object] = {"screen": screen}
    for name in PAGES["nodes" if screen == "members" else screen].json:
        request = getattr(client, name)
        responses[name] = request(JSON_EVENTS) if name == "recent_events" else request()
    return responses
