"""Read the titles that `state/titles.py` stores: their holders, and each track's reference."""

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.tracks import architectures_differ, find_track, is_gpu_model
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CHAMPION, CPU_CHAMPION, get_title
from ringrift.wire.actions import TitleName


def find_holder(state: ClusterState, config: str, title: TitleName) -> Model | None:
    """Return a title's holder, or None before the first model that could hold it."""
    if title == CPU_CHAMPION and not state.features.stored_titles:
        champion = find_holder(state, config, CHAMPION)
        if champion is None or not is_gpu_model(state, champion):
            return champion
    return state.models.rows.get(get_title(state.configs, config, title).holder or "")


def find_reference(state: ClusterState, model: Model) -> Model | None:
    """Return the title holder that self-play, regressions and annealing compare a track with.

    That is a holder of the same track and architecture, preferably the champion. A track without
    one is compared with the holder that its candidates play first.
    """
    champion = find_holder(state, model.config, CHAMPION)
    served = find_holder(state, model.config, CPU_CHAMPION)
    track = find_track(state, model)
    for holder in filter(None, (champion, served)):
        if find_track(state, holder) == track and not architectures_differ(holder, model):
            return holder
    return champion if is_gpu_model(state, model) else served


def is_replaced_by_import(state: ClusterState, model: Model) -> bool:
    """Return whether a model's lineage ended because an imported model became champion.

    A rollback supersedes models too, but the tracks that it does not reject keep their progress.
    """
    row = state.configs.rows[model.config]
    if not row.supersedes(model):
        return False
    restarted_at = row.superseded_through or 0
    models = (it for it in state.models.newest_first(model.config) if it.generation <= restarted_at)
    cause = next((it for it in models if it.promoted or it.rolled_back), None)
    return (
        cause is not None and cause is not model and cause.promoted and cause.imported is not UNSET
    )
