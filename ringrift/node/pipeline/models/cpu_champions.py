"""Keep the best model that a CPU can run, while the champion needs a GPU.

A small candidate then plays the CPU champion instead of the champion. Only if it wins does it go on
to the champion, so that it can still take that title.
"""

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from itertools import chain

from ringrift.node.pipeline.cluster.tracks import is_gpu_model
from ringrift.node.state.commands import Command, SetCpuChampion
from ringrift.node.state.models import ConfigRow, Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.titles import CPU_CHAMPION, get_title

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


def find_previous_cpu_champion(state: ClusterState, row: ConfigRow) -> Model | None:
    """Return the model that a rollback of a separate CPU champion restores, if there is one."""
    if not row.cpu_champion:
        return None
    former = _iter_former_holders(state, row)
    return next((it for it in former if it.sha256 != row.cpu_champion), None)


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
    """Yield the small former holders, and then the CPUs' self-play model."""
    playing = row.cpu_generator or row.generator or ""
    return chain(_iter_former_holders(state, row), _iter_small_models(state, [playing]))


def _iter_former_holders(state: ClusterState, row: ConfigRow) -> Iterator[Model]:
    former = reversed(get_title(state.configs, row.name, CPU_CHAMPION).former)
    yield from (it for it in map(state.models.rows.get, former) if it and not it.rolled_back)
    promoted = (it.sha256 for it in state.models.newest_with_verdict(row.name, "promoted"))
    yield from _iter_small_models(state, chain(reversed(row.former_champions or ()), promoted))


def _iter_small_models(state: ClusterState, hashes: Iterable[str]) -> Iterator[Model]:
    for model in map(state.models.rows.get, hashes):
        if model is not None and not model.rolled_back and not is_gpu_model(state, model):
            yield model
