"""Describe how games were won, for the dashboard and the CLI."""

from typing import Final

from ringrift.wire.views.configs import GameStatsView

VICTORY_LABELS: Final = {"lps_rounds": "last player standing", "last_survivor": "last survivor"}


def list_victories(stats: GameStatsView) -> list[tuple[str, str]]:
    """Return the label and percentage of each victory type that occurred, most frequent first."""
    ranked = sorted(stats.victories.items(), key=lambda entry: -entry[1])
    return [
        (
            VICTORY_LABELS.get(name, name),
            f"{games / stats.games:.0%}" if 200 * games > stats.games else "<1%",
        )
        for name, games in ranked
        if games
    ]
