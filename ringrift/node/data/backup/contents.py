"""Decide which files a complete backup must contain."""

from collections.abc import Iterable

from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import list_holders


def list_required_files(state: ClusterState) -> set[str]:
    """Return the needed files, except spare models and optimizer states that no member holds.

    A rollback or manual promotion makes older models needed again, but retention may already have
    deleted their files. The cluster runs without them, so they are copied only if they exist.
    So are older champions, which their recorded holder may have thinned or deleted.
    """
    files = list(state.needed_files())
    optional = list_older_champions(state)
    held = (
        file
        for file in files
        if file.sha256 not in optional and state.has_reachable_holder(file.holders, frozenset())
    )
    return {file.sha256 for file in (*select_essential_files(state, files), *held)}


def list_older_champions(state: ClusterState) -> set[str]:
    """Return the former champions that a member holds, and that no work or rollback needs."""
    served = state.list_served_models()
    held = {it.sha256 for it in served if state.has_reachable_holder(it.holders, frozenset())}
    return held - {model.sha256 for model in state.list_models_in_use()}


def select_essential_files(state: ClusterState, files: Iterable[NeededFile]) -> list[NeededFile]:
    """Return the shards, and the models that hold a title or play self-play games."""
    active = {
        sha256
        for row in state.configs.rows.values()
        for sha256 in (*list_holders(state.configs, row.name), row.generator, row.cpu_generator)
    }
    return [file for file in files if file.kind == "shard" or file.sha256 in active]
