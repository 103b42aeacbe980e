"""Count the games that a configuration inherits by starting from a built-in model."""

from ringrift.builtin.history import count_builtin_games
from ringrift.cluster.state.models import is_trusted
from ringrift.cluster.state.state import ClusterState


def count_earlier_games(state: ClusterState, config: str) -> int:
    """Return the games of the built-in model that a configuration's training continues, if any."""
    champion = state.configs.rows[config].champion
    imported = reversed(state.models.list_imported(config))
    start = next((model for model in imported if is_trusted(model, champion)), None)
    return 0 if start is None else count_builtin_games(start.sha256)
