"""The `tui` command."""

import os
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.shared.target import (
    LOCAL_NODE,
    Target,
    fail,
    flag,
    open_client,
    print_json,
    resolve_addresses,
    resolve_proxy,
)
from ringrift.cli.status import print_status
from ringrift.tui.screen_names import ScreenName

if TYPE_CHECKING:
    from ringrift.client import Address, Client, Remote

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
    """Open the dashboard for a running node. Quitting does not stop the node."""
    import asyncio

    from ringrift.tui import run

    if as_json and not once:
        fail("--json requires --once.", 2)
    dimensions = _parse_size(size)
    is_interactive = not once and screenshot is None
    is_dumb = os.environ.get("TERM") == "dumb"
    if is_interactive and not is_dumb and not (sys.stdin.isatty() and sys.stdout.isatty()):
        fail("The dashboard needs a terminal; use --once for one frame of text.", 2)
    if screenshot is not None and not screenshot.parent.is_dir():
        fail(f"--screenshot {screenshot}: directory {screenshot.parent} does not exist.", 2)
    with open_client(target) as client:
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
            asyncio.run(_attach(client, target, screen, readonly=readonly))


async def _render_text(address: "Address", screen: ScreenName) -> str:
    from ringrift.client import AsyncClient
    from ringrift.tui.run import render_text

    width = shutil.get_terminal_size((REPORT_WIDTH_WITHOUT_TERMINAL, 24)).columns
    async with AsyncClient(address) as client:
        return await render_text(client, screen, width)


async def _attach(client: "Client", target: Target, screen: ScreenName, *, readonly: bool) -> None:
    from ringrift.tui.run import attach

    client.status()  # Fail before opening the dashboard if no node is reachable.
    await attach(
        client.address,
        readonly=readonly,
        screen=screen,
        fallbacks=resolve_addresses(target),
        credentials=find_failover_credentials(client.address, target.profile),
    )


def find_failover_credentials(address: "Address", profile: str) -> "Remote | None":
    """Return the credentials for failing over. A node's own certificate grants read access."""
    from ringrift.client import Remote

    if isinstance(address, Remote):
        return address
    if isinstance(address, Path) and (address.parent / "tls").is_dir():
        return Remote("", address.parent, resolve_proxy(profile))
    return None


def _parse_size(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d{2,3})x(\d{2,3})", text)
    if found is None:
        fail(f"Invalid --size {text!r}: expected COLUMNSxROWS, such as 200x60.", 2)
    return int(found[1]), int(found[2])
