"""Format the statistics of recent self-play games."""

from collections.abc import Iterable

from ringrift.present import text
from ringrift.present.table import format_table
from ringrift.wire.job import format_victory
from ringrift.wire.views import ConfigView
from ringrift.wire.views.configs import GameStatsView

LEGEND = (
    "Seat wins count only games from the standard start; their number is in parentheses.\n"
    "MOVES is the mean game length without forced passes."
)
_HEADER = ("CONFIG", "RECENT GAMES", "SEAT WINS", "MOVES", "VICTORIES")


def format_game_stats(configs: Iterable[ConfigView]) -> list[str]:
    """Format a table with one row for each configuration."""
    return format_table(_HEADER, map(_format_row, configs), right=("RECENT GAMES", "MOVES"))


def _format_row(config: ConfigView) -> tuple[str, ...]:
    stats = config.game_stats
    if stats is None:
        return config.name, *[text.UNKNOWN] * (len(_HEADER) - 1)
    shares = " ".join(f"{share:.0%}" for share in stats.seat_shares)
    return (
        config.name,
        text.count(stats.games),
        f"{shares} ({sum(stats.seat_wins):,})" if shares else text.UNKNOWN,
        text.UNKNOWN if stats.mean_moves is None else f"{stats.mean_moves:,.0f}",
        ", ".join(f"{share} {name}" for name, share in list_victories(stats)),
    )


def list_victories(stats: GameStatsView) -> list[tuple[str, str]]:
    """Return the label and percentage of each victory type that occurred, most frequent first."""
    # A share of 0.5% or less would be rounded to 0%.
    ranked = sorted(stats.victories.items(), key=lambda entry: -entry[1])
    return [
        (
            format_victory(name),
            f"{games / stats.games:.0%}" if 200 * games > stats.games else "<1%",
        )
        for name, games in ranked
        if games
    ]
