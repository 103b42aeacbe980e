"""Reach a node from a command or a program: locate it, renew the certificate and fail over."""

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Final

from ringrift.settings.location.paths import DEFAULT_PROFILE

Warn = Callable[[str], None]
"""Receives a message for the user about something that did not keep the request from working."""


def format_target_options(profile: str | None, data: Path | None) -> str:
    """Format `--profile` and `--data` for use in a suggested command."""
    named = "" if profile in (None, DEFAULT_PROFILE) else f" --profile {shlex.quote(profile)}"
    return named if data is None else f"{named} --data {shlex.quote(str(data))}"


MAX_CONNECTION_AGE_S: Final = 6 * 3_600.0
"""Reconnecting updates the known addresses, and reports a failing renewal to the user."""
