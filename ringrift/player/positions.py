"""Check that a position can occur with the standard rings and elimination threshold.

Only the line length and the territory threshold may differ from the rules that models are trained
for. `parse_state` guarantees a consistent board and a legal move, but accepts any ring counts.
"""

from ringrift.engine.config import Config, EngineError
from ringrift.engine.game import Game
from ringrift.engine.state import ELIM, HAND, PHASE, RING_PLACEMENT, RINGS, TERR, tables_for


def check_position(game: Game, config: str) -> None:
    """Raise EngineError, naming the field, unless a model for `config` can play `game`."""
    if game.config != config:
        raise EngineError(f"The model plays {config}, but the game is {game.config}.")
    t, standard = game.tables, tables_for(Config.parse(config))
    rules = (standard.rings, standard.threshold, standard.lps_rounds)
    if (t.rings, t.threshold, t.lps_rounds) != rules:
        raise EngineError(
            f"The game has custom rules, but models need the standard rules of {config}: "
            f"{rules[0]} rings, victory threshold {rules[1]} and {rules[2]} "
            "last-player-standing rounds."
        )
    row = game.row
    hand, board, eliminated, territory = (
        row[at : at + t.players].tolist() for at in (HAND, RINGS, ELIM, TERR)
    )
    for seat in range(t.players):
        if (rings := hand[seat] + board[seat]) > t.rings:
            raise EngineError(
                f"Invalid state fields hand and S: seat {seat + 1} has {rings} rings, expected at "
                f"most {t.rings}."
            )
    missing = t.players * t.rings - sum(hand) - sum(board)
    if sum(eliminated) != missing:
        raise EngineError(
            f"Invalid state field elim: expected a total of {missing} (the rings that are neither "
            f"in hand nor on the board), got {sum(eliminated)}."
        )
    if row[PHASE] != RING_PLACEMENT:
        return  # Victory is checked between turns.
    for field, count, has_won in (
        ("elim", max(eliminated), max(eliminated) >= t.threshold),
        ("terr", max(territory), max(territory) >= max(t.territory, sum(territory) // 2 + 1)),
    ):
        if has_won:
            raise EngineError(
                f"Invalid state field {field}: a seat with {count} has already won, so no new turn "
                "can start."
            )
