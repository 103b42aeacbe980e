"""Count the games that a configuration inherits from the model that it starts from."""

from msgspec import UNSET

from ringrift.builtin.history import count_builtin_games
from ringrift.cluster.state.models import Model, is_trusted
from ringrift.cluster.state.state import ClusterState


def count_earlier_games(state: ClusterState, config: str) -> int:
    """Return the games of the built-in or continued model that training starts from, if any."""
    start = _find_start(state, config)
    return 0 if start is None else _count_recorded_games(start) or count_builtin_games(start.sha256)


def count_continued_games(state: ClusterState, config: str) -> int:
    """Like `count_earlier_games`, but 0 for a built-in model that is fine-tuned as an import."""
    start = _find_start(state, config)
    return 0 if start is None else _count_recorded_games(start)


def _find_start(state: ClusterState, config: str) -> Model | None:
    champion = state.configs.rows[config].champion
    imported = reversed(state.models.list_imported(config))
    return next((model for model in imported if is_trusted(model, champion)), None)


def _count_recorded_games(model: Model) -> int:
    return 0 if model.imported is UNSET else model.imported.earlier_games or 0
