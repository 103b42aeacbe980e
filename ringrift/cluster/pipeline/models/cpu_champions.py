"""Fill the CPU title without a match, if its holder is lost or cannot be served."""

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from itertools import chain

from ringrift.cluster.pipeline.cluster.tracks import can_serve_on_cpu, is_gpu_model
from ringrift.cluster.pipeline.models.titles import find_holder
from ringrift.cluster.state.commands import Command, SetCpuChampion
from ringrift.cluster.state.models import ConfigRow, Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CHAMPION, CPU_CHAMPION, get_title

NAME = "cpu-champion"


def find_cpu_champion(state: ClusterState, row: ConfigRow) -> Model | None:
    """Return the served model. A stopped node's data in an older format can lack the title."""
    holder = find_holder(state, row.name, CPU_CHAMPION)
    if holder is not None or row.champion is None or state.features.stored_titles:
        return holder
    return _find_fallback(state, row, frozenset())


def find_previous_cpu_champion(state: ClusterState, row: ConfigRow) -> Model | None:
    """Return the model that a rollback of a separate CPU champion restores, if there is one."""
    holder = find_holder(state, row.name, CPU_CHAMPION)
    if holder is None or not has_gpu_champion(state, row.name):
        return None
    return next((it for it in _iter_former_holders(state, row) if it.sha256 != holder.sha256), None)


def has_gpu_champion(state: ClusterState, config: str) -> bool:
    """Return whether the two titles can have different holders."""
    champion = find_holder(state, config, CHAMPION)
    return champion is not None and is_gpu_model(state, champion)


def appoint_cpu_champions(state: ClusterState, unreachable: AbstractSet[str]) -> list[Command]:
    """Return commands that fill the title without a match."""
    commands: list[Command] = []
    for config, row in sorted(state.configs.rows.items()):
        current = get_title(state.configs, config, CPU_CHAMPION).holder
        if (wanted := _choose_holder(state, row, unreachable)) != current:
            reason = "it is the best known model that needs no GPU"
            commands.append(
                SetCpuChampion(config=config, model=wanted, previous=current, reason=reason)
            )
    return commands


def _choose_holder(
    state: ClusterState, row: ConfigRow, unreachable: AbstractSet[str]
) -> str | None:
    if not has_gpu_champion(state, row.name):
        # A large champion stops needing a GPU when the last GPU node is removed.
        return row.champion
    holder = find_holder(state, row.name, CPU_CHAMPION)
    current = holder.sha256 if holder and can_serve_on_cpu(state, holder) else None
    if current in state.available_models(frozenset()):
        return current
    fallback = _find_fallback(state, row, unreachable)
    return current if fallback is None else fallback.sha256


def _find_fallback(
    state: ClusterState, row: ConfigRow, unreachable: AbstractSet[str]
) -> Model | None:
    """Return the latest former holder that is available, or else the CPUs' self-play model."""
    available = state.available_models(unreachable)
    playing = _iter_small_models(state, [row.cpu_generator or row.generator or ""])
    models = chain(_iter_former_holders(state, row), playing)
    return next((it for it in models if it.sha256 in available), None)


def _iter_former_holders(state: ClusterState, row: ConfigRow) -> Iterator[Model]:
    """Yield the title's history, and then the small champions that it may predate."""
    former = reversed(get_title(state.configs, row.name, CPU_CHAMPION).former)
    for model in map(state.models.rows.get, former):
        if model is not None and not model.rolled_back and can_serve_on_cpu(state, model):
            yield model
    promoted = (it.sha256 for it in state.models.newest_with_verdict(row.name, "promoted"))
    yield from _iter_small_models(state, chain(reversed(row.former_champions or ()), promoted))


def _iter_small_models(state: ClusterState, hashes: Iterable[str]) -> Iterator[Model]:
    for model in map(state.models.rows.get, hashes):
        if model is not None and not model.rolled_back and not is_gpu_model(state, model):
            yield model
