"""Keep the best model that a CPU can run, while the champion needs a GPU.

A small candidate then plays the CPU champion instead of the champion. Only if it wins does it go on
to the champion, so that it can still take that title.
"""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from ringrift.node.pipeline.cluster.tracks import is_gpu_model
from ringrift.node.state.commands import Command, SetCpuChampion
from ringrift.node.state.models import ConfigRow, Model
from ringrift.node.state.state import ClusterState

NAME = "cpu-champion"


def find_cpu_champion(state: ClusterState, row: ConfigRow) -> Model | None:
    """Return the champion or, if that needs a GPU, the best small model."""
    champion = state.models.rows.get(row.champion or "")
    if champion is None or not is_gpu_model(state, champion):
        return champion
    if row.cpu_champion:
        return state.models.rows[row.cpu_champion]
    stored = state.available_models(frozenset())
    return next((it for it in _iter_fallbacks(state, row) if it.sha256 in stored), None)


def appoint_cpu_champions(state: ClusterState, unreachable: AbstractSet[str]) -> list[Command]:
    """Return commands that fill the title without a match, or clear it when it is not needed."""
    if not state.features.cpu_champions:
        return []
    commands: list[Command] = []
    for config, row in sorted(state.configs.rows.items()):
        current = row.cpu_champion or None
        champion = state.models.rows.get(row.champion or "")
        if champion is None or not is_gpu_model(state, champion):
            wanted = None
        elif current in state.available_models(frozenset()):
            continue
        else:
            available = state.available_models(unreachable)
            fallbacks = (it.sha256 for it in _iter_fallbacks(state, row))
            wanted = next((it for it in fallbacks if it in available), None)
        if wanted != current:
            reason = "it is the best known model that needs no GPU"
            commands.append(
                SetCpuChampion(config=config, model=wanted, previous=current, reason=reason)
            )
    return commands


def _iter_fallbacks(state: ClusterState, row: ConfigRow) -> Iterator[Model]:
    """Yield the small former champions, newest first, and then the CPUs' self-play model."""
    former = reversed(row.former_champions or ())
    promoted = (it.sha256 for it in state.models.newest_with_verdict(row.name, "promoted"))
    for sha256 in (*former, *promoted, row.cpu_generator or row.generator):
        model = state.models.rows.get(sha256 or "")
        if model is not None and not model.rolled_back and not is_gpu_model(state, model):
            yield model
