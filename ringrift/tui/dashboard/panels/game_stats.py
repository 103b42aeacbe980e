"""Show the seat balance, length and victory types of a configuration's recent games."""

from ringrift.present import text
from ringrift.present.game_stats import list_victories
from ringrift.tui.dashboard.panels.board import format_seat
from ringrift.tui.draw.lines import Content, Line, align, dim, join, panel, separate, strong
from ringrift.wire.views.configs import ConfigView, GameStatsView


def draw_game_stats(config: ConfigView, width: int, height: int) -> list[Line]:
    """Draw the panel in at most `height` lines. The rarest victory types are omitted first."""
    stats = config.game_stats
    if stats is None:
        return panel("RECENT GAMES", [dim("No statistics yet")], width)[:height]
    victories = [join(strong(share), f" {name}") for name, share in list_victories(stats)]
    spare = max(1, height - 2)
    if len(victories) > spare:
        victories[spare - 1 :] = [separate(victories[spare - 1 :])]
    rows: list[list[Content]] = [[dim("wins"), _format_seat_wins(stats)]]
    for number, line in enumerate(victories):
        rows.append([dim("" if number else "by"), line])
    length = "" if stats.mean_moves is None else f"mean {stats.mean_moves:,.0f} moves"
    return panel(f"LAST {stats.games:,} GAMES", align(rows), width, length)[:height]


def _format_seat_wins(stats: GameStatsView) -> Line:
    seats = (
        join(format_seat(seat), " ", strong(f"{share:.0%}"))
        for seat, share in enumerate(stats.seat_shares)
    )
    if not stats.seat_shares:
        return join(dim(text.UNKNOWN))
    return join(separate(seats, " "), dim(f" of {sum(stats.seat_wins):,} standard starts"))
