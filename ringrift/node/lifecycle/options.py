"""Parse the command-line options of a node and its sentinel."""

import argparse
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NoReturn

from ringrift.settings.directory import NodePaths
from ringrift.settings.location.paths import resolve_data_directory
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings, SettingsError
from ringrift.wire.text import printable_lines

MAX_PORT = 65_535


@dataclass(frozen=True, slots=True)
class Options:
    """A node's startup options.

    Attributes:
        end_with_stdin: Stop when stdin closes, which means that the sentinel has exited.
        embedded: Run inside another command, without ports, backups, alerts or restarts.
        profile: The name or path of the profile, or None if the settings were built in code.
        previous_exit: The sentinel's description of the previous exit; empty on a first start.
    """

    settings: Settings
    paths: NodePaths
    port_offset: int = 0
    end_with_stdin: bool = False
    embedded: bool = False
    profile: str | None = None
    previous_exit: str = ""


class _Parser(argparse.ArgumentParser):
    """A parser that strips terminal control characters from the arguments quoted in errors."""

    def error(self, message: str) -> NoReturn:
        super().error(printable_lines(message))


def build_parser(program: str) -> argparse.ArgumentParser:
    """Return a parser for the arguments common to the node and the sentinel."""
    parser = _Parser(prog=program)
    parser.add_argument("--profile", default="laptop", help="built-in profile name or .toml path")
    parser.add_argument(
        "--data", type=_parse_directory, help="data directory (default: per profile)"
    )
    parser.add_argument("--port-offset", type=int, default=0, help="offset added to every port")
    return parser


def _parse_directory(text: str) -> Path:
    if not text:
        raise argparse.ArgumentTypeError("the path is empty; specify a directory or omit --data")
    return Path(text)


def parse_node_options(arguments: Sequence[str]) -> Options:
    """Parse the arguments of ``python -m ringrift.node``.

    Raises `SettingsError` or `PathError`; argparse exits with code 2 on an invalid argument.
    """
    parser = build_parser("python -m ringrift.node")
    parser.add_argument(
        "--end-with-stdin", action="store_true", help="stop when stdin closes (set by the sentinel)"
    )
    parser.add_argument("--after", default="", help="previous exit reason (set by the sentinel)")
    parsed = parser.parse_args(arguments)
    options = load_options(parsed, end_with_stdin=parsed.end_with_stdin)
    return replace(options, previous_exit=parsed.after)


def load_options(parsed: argparse.Namespace, *, end_with_stdin: bool) -> Options:
    """Load the profile, validate the port offset and resolve the data directory."""
    profile: str = parsed.profile
    offset: int = parsed.port_offset
    settings = load_settings(profile, os.environ)
    http = settings.http
    highest = max(http.port, http.sentinel_port, http.probe_port, settings.peers.port) + offset
    if offset < 0 or highest > MAX_PORT:
        raise SettingsError(
            f"--port-offset {offset}: the highest port would be {highest}; "
            f"expected a number from 0 to {MAX_PORT - highest + offset}"
        )
    paths = NodePaths(resolve_data_directory(profile, parsed.data))
    return Options(settings, paths, offset, end_with_stdin, profile=profile)
