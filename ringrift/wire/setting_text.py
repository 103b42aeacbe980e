"""Describe setting changes in events and replies."""

import textwrap
from collections.abc import Iterable

from ringrift.wire.views import FROM_PROFILE


def describe_changes(values: Iterable[tuple[str, str]]) -> str:
    """Summarize new setting values for display. The result is not stored."""
    changes = (
        f"{name} follows the profile" if value == FROM_PROFILE else f"{name} is now {value}"
        for name, value in values
    )
    return textwrap.shorten(", ".join(changes), 300, placeholder=" …")


def describe_adoption(count: int) -> str:
    """Summarize the storing of the leader's profile, whose values were already in effect."""
    return f"{count} values of the leader's profile now apply to the cluster"
