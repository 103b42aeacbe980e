"""Find the moves after which the web game loops forever, independently of `serve.webgame`.

The search has no limit, and finds lines in a position's notation instead of asking the engine.
"""

from tests.support.webgame import read_fields

_SQUARE_AXES = ((1, 0), (0, 1), (1, 1), (1, -1))
_HEX_AXES = ((1, 0), (0, 1), (1, -1))
_SHORT_LINE_CONFIGS = ("hex8_3p", "hex8_4p", "square8_3p", "square8_4p")
_MOVING_PHASES = ("movement", "capture", "chain_capture")
_UNLISTED_BY_SERVER = ("skip_capture", "skip_recovery", "recovery_slide fa", "recovery_slide st")


def has_overlength_line(game, seat):
    """Return whether a seat has more markers in a row than the web game's rules require."""
    entries = (entry.split(":") for entry in read_fields(game)["M"].split(";") if entry)
    markers = {tuple(map(int, cell.split(",")[:2])) for cell, it in entries if int(it) == seat}
    length = 4 if game.config in _SHORT_LINE_CONFIGS else 5
    axes = _HEX_AXES if game.config.startswith("hex") else _SQUARE_AXES
    return any(
        all((x + step * dx, y + step * dy) in markers for step in range(1, length))
        for x, y in markers
        for dx, dy in axes
    )


def list_offered(game, is_sandbox):
    """Return the legal moves that the caller offers."""
    legal = game.legal()
    singles = {move[:-2] for move in legal if move.startswith("place_ring") and move[-1] == "1"}

    def is_offered(move):
        if move.startswith("place_ring"):
            return move[:-2] in singles and (move[-1] == "1" or not is_sandbox)
        return is_sandbox or not move.startswith(_UNLISTED_BY_SERVER)

    return list(filter(is_offered, legal))


def is_fatal(game, move, is_sandbox):
    """Return whether every way to finish moving after `move` leaves an overlength line."""
    after = game.copy()
    after.play(move)
    if after.phase == "line_processing":
        return has_overlength_line(after, game.seat)
    if after.phase not in _MOVING_PHASES:
        return False
    following = list_offered(after, is_sandbox)
    return bool(following) and all(is_fatal(after, each, is_sandbox) for each in following)


def has_safe_move(game, is_sandbox):
    return not all(is_fatal(game, move, is_sandbox) for move in list_offered(game, is_sandbox))
