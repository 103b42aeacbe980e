"""The `tui` command.

ringrift tui --screen models
"""

import os
import re
import shutil
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.base.file_names import require_matching_name
from ringrift.cli.shared.options import flag
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_connection
from ringrift.cli.status import print_status
from ringrift.registry.connection.addresses import load_proxy
from ringrift.settings.location.locate import Need
from ringrift.tui.dashboard.screen_names import ScreenName

if TYPE_CHECKING:
    from ringrift.client import Address

REPORT_WIDTH_WITHOUT_TERMINAL = 160


def tui(
    *,
    target: Target = LOCAL_NODE,
    screen: Annotated[ScreenName, Parameter(help="Screen to open.")] = "overview",
    readonly: Annotated[bool, flag("Disable all actions.")] = False,
    once: Annotated[bool, flag("Print one frame as text and exit.")] = False,
    as_json: Annotated[
        bool, flag("With --once, print the screen's data as JSON.", "--json")
    ] = False,
    screenshot: Annotated[
        Path | None, Parameter(help="Save an SVG screenshot to this file and exit.")
    ] = None,
    size: Annotated[
        str, Parameter(help="Screenshot size as COLUMNSxROWS, such as 200x60.")
    ] = "120x40",
) -> None:
    """Open the dashboard for a running node.

    Waits for a node that is starting. Quitting the dashboard does not stop the node.
    """
    import asyncio

    from ringrift.ops.local_node import await_starting_node
    from ringrift.registry.connection.failover import find_node
    from ringrift.tui.dashboard import run

    if as_json and not once:
        raise UserError("--json requires --once.")
    dimensions = _parse_size(size)
    is_interactive = not once and screenshot is None
    is_dumb = os.environ.get("TERM") == "dumb"
    if is_interactive and not is_dumb and not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise UserError("The dashboard needs a terminal; use --once for one frame of text.")
    if screenshot is not None:
        require_matching_name(screenshot, ".svg")
    if screenshot is not None and not screenshot.parent.is_dir():
        raise UserError(f"--screenshot {screenshot}: directory {screenshot.parent} does not exist.")
    if target.url is None:
        await_starting_node(target.profile, target.data, Need.CONNECTION, Console())
    with open_connection(target) as connection:
        client = connection.connect()
        if as_json:
            print_json(run.collect_responses(client, screen))
        elif is_interactive and is_dumb and screen == "overview":
            print_status(client)
        elif once or (is_interactive and is_dumb):
            sys.stdout.write(asyncio.run(_render_text(client.address, screen)))
        elif screenshot is not None:
            client.status()  # Fail if the node is down, instead of saving an error message.
            asyncio.run(
                run.save_screenshot(client.address, screenshot, size=dimensions, screen=screen)
            )
        else:
            client.status()  # Fail before opening the dashboard if no node is reachable.
            find = partial(find_node, connection.addresses, load_proxy(target.profile))
            asyncio.run(run.attach(client.address, find, readonly=readonly, screen=screen))


async def _render_text(address: Address, screen: ScreenName) -> str:
    from ringrift.client import AsyncClient
    from ringrift.tui.dashboard.run import render_text

    width = shutil.get_terminal_size((REPORT_WIDTH_WITHOUT_TERMINAL, 24)).columns
    async with AsyncClient(address) as client:
        return await render_text(client, screen, width)


def _parse_size(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d{2,3})x(\d{2,3})", text)
    if found is None:
        raise UserError(f"Invalid --size {text!r}: expected COLUMNSxROWS, such as 200x60.")
    return int(found[1]), int(found[2])
