"""Format the statistics of recent self-play games."""

from collections.abc import Iterable

from ringrift.cli.table import format_table
from ringrift.tui import text
from ringrift.tui.victories import list_victories
from ringrift.wire.views import ConfigView

LEGEND = (
    "Seat wins count only games from the standard start; their number is in parentheses.\n"
    "MOVES is the mean game length without forced passes."
)
_HEADER = ("CONFIG", "GAMES", "SEAT WINS", "MOVES", "VICTORIES")


def format_game_stats(configs: Iterable[ConfigView]) -> list[str]:
    """Format a table with one row for each configuration."""
    return format_table(_HEADER, map(_format_row, configs), right=("GAMES", "MOVES"))


def _format_row(config: ConfigView) -> tuple[str, ...]:
    stats = config.game_stats
    if stats is None:
        return config.name, *[text.UNKNOWN] * (len(_HEADER) - 1)
    shares = " ".join(f"{share:.0%}" for share in stats.seat_shares)
    collapsed = "" if stats.dominant_seat is None else " collapsed"
    return (
        config.name,
        text.count(stats.games),
        f"{shares} ({sum(stats.seat_wins):,}){collapsed}" if shares else text.UNKNOWN,
        text.UNKNOWN if stats.mean_moves is None else f"{stats.mean_moves:,.0f}",
        ", ".join(f"{share} {name}" for name, share in list_victories(stats)),
    )
