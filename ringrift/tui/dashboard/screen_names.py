"""The screen names, importable without loading the screens or the HTTP client."""

from typing import Literal

ScreenName = Literal[
    "overview",
    "nodes",
    "work",
    "learning",
    "models",
    "health",
    "events",
    "games",
    "settings",
    "members",
]
"""The values of `--screen`. `members` is the member list on the Nodes screen."""
