"""The `tui` command."""

import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.target import (
    LOCAL_NODE,
    Target,
    fail,
    flag,
    open_client,
    print_json,
    resolve_address,
)
from ringrift.tui.frame import ScreenName

if TYPE_CHECKING:
    pass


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
    if once:
        with open_client(target) as client:
            if as_json:
                print_json(run.facts(client, screen))
            else:
                sys.stdout.write(run.once(client, screen))
        return
    if screenshot is None and not (sys.stdin.isatty() and sys.stdout.isatty()):
        fail("The dashboard needs a terminal; use --once for one frame of text.", 2)
    columns, lines = _parse_size(size)
    with open_client(target) as client:
        client.status()  # Fail before opening the dashboard if the node is down.
        address = resolve_address(target)
        if screenshot is not None:
            _require_parent_directory(screenshot)
            asyncio.run(run.picture(address, screenshot, size=(columns, lines), screen=screen))
        else:
            asyncio.run(run.attach(address, readonly=readonly, screen=screen))


def _parse_size(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d{2,3})x(\d{2,3})", text)
    if found is None:
        fail(f"Invalid --size {text!r}: expected COLUMNSxROWS, such as 200x60.", 2)
    return int(found[1]), int(found[2])


def _require_parent_directory(path: Path) -> None:
    if not path.parent.is_dir():
        fail(f"--screenshot {path}: directory {path.parent} does not exist.", 2)
