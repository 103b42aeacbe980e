"""Read the names of game configurations, also in layers that cannot import the engine."""


def count_players(config: str) -> int:
    """Return the number of players in a valid configuration name, such as 2 for `hex8_2p`.

    Use `Config.parse` to validate a user's input.
    """
    return int(config.rpartition("_")[2][:1])
