"""List the files that the cluster still needs and the nodes that hold them.

These are the indexed shards, the models used for self-play, matches or rollback, the optimizer
states that training may resume from, the evidence files, and the former champions that a member
still holds. All other files can be deleted.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Literal

import msgspec

from ringrift.cluster.state.formats import GPU_MODELS, LEARNING_CONTROLS
from ringrift.cluster.state.models import ConfigRow, Model, is_trusted
from ringrift.cluster.state.tables import Tables
from ringrift.cluster.state.titles import get_titles
from ringrift.cluster.state.work import EvaluationWork, TrainingWork, TransferWork

FileKind = Literal["shard", "network", "optimiser", "evidence"]
FORMER_CHAMPIONS, SPARE_PARENTS = 2, 2
"""Models kept per configuration: former champions for rollback, and recent training parents."""
RATING_OPPONENTS = 8
"""Former champions kept per configuration for rating matches, unless their files are gone."""


class NeededFile(msgspec.Struct, frozen=True, gc=False):
    """A required file and the nodes that have reported holding it."""

    sha256: str
    kind: FileKind
    holders: tuple[str, ...]


def iter_needed_files(tables: Tables) -> Iterator[NeededFile]:
    """Yield every required file, starting with those that are hardest to replace."""
    weights, resumable = find_models_in_use(tables)
    for model in weights:
        yield NeededFile(model.sha256, "network", model.holders)
    for model in resumable:
        if model.provenance.state is not None:
            yield NeededFile(model.provenance.state, "optimiser", model.state_holders)
    for file in list(tables.models.evidence_files.values()):
        yield NeededFile(file.sha256, "evidence", file.copies)
    members = {row.id for row in tables.members.nodes()}
    in_use = {model.sha256 for model in weights}
    for model in list_served_models(tables):
        if model.sha256 not in in_use and not members.isdisjoint(model.holders):
            yield NeededFile(model.sha256, "network", model.holders)
    for shard in tuple(tables.shards.rows.values()):
        yield NeededFile(shard.facts.sha256, "shard", shard.holders)


def list_served_models(tables: Tables) -> list[Model]:
    """Return the models that hold or have held a title. No transition depends on this list."""
    served: dict[str, None] = {}
    for config in tables.configs.rows:
        served |= dict.fromkeys(it.sha256 for it in tables.models.with_verdict(config, "promoted"))
        for title in get_titles(tables.configs, config).values():
            served |= dict.fromkeys(filter(None, (title.holder, *title.former, *title.rolled_back)))
    return [tables.models.rows[sha256] for sha256 in served if sha256 in tables.models.rows]


def find_models_in_use(tables: Tables) -> tuple[list[Model], list[Model]]:
    """Return the models whose weights are needed, and those whose optimizer state is needed."""
    weights: dict[str, None] = {}
    resumable: dict[str, None] = {}
    for name, row in tables.configs.rows.items():
        promoted = tables.models.newest_with_verdict(name, "promoted")
        champions = list(islice(promoted, 1 + RATING_OPPONENTS))[::-1]
        undecided = tables.models.with_verdict(name, None)
        spare = _list_spare_parents(tables, row) or tables.models.for_config(name)[-SPARE_PARENTS:]
        kept = [*undecided, *spare, *champions[-1:]]
        resumable |= dict.fromkeys(model.sha256 for model in kept)
        titles = get_titles(tables.configs, name).values()
        resumable |= dict.fromkeys(title.holder for title in titles if title.holder)
        weights |= dict.fromkeys(filter(None, (row.generator, row.cpu_generator or None)))
        weights |= dict.fromkeys(model.sha256 for model in champions[-1 - FORMER_CHAMPIONS :])
        if tables.parameters.current.format >= LEARNING_CONTROLS:
            weights |= dict.fromkeys(model.sha256 for model in champions if model.holders)
        # Keep the models needed to undo the latest promotions and rollbacks.
        for undoable in (it for title in titles for it in (title.former, title.rolled_back)):
            weights |= dict.fromkeys(undoable[-FORMER_CHAMPIONS:])
            resumable |= dict.fromkeys(undoable[-1:])
    for item in [*tables.work.pending(), *tables.work.claimed_without_selfplay()]:
        match item.payload:
            case TrainingWork(parent=str() as parent):
                resumable[parent] = None
            case TransferWork(source=source):
                weights[source] = None
            case EvaluationWork(candidate=candidate, opponent=opponent):
                weights |= dict.fromkeys([candidate, opponent])
            case _:
                pass
    rows = tables.models.rows
    return (
        [rows[sha256] for sha256 in weights | resumable if sha256 in rows],
        [rows[sha256] for sha256 in resumable if sha256 in rows],
    )


def _list_spare_parents(tables: Tables, row: ConfigRow) -> list[Model]:
    """Return the newest trusted models of each track, so that a paused track can continue."""

    def take_trusted(newest: Iterator[Model]) -> list[Model]:
        return list(islice((m for m in newest if is_trusted(m, row.champion)), SPARE_PARENTS))

    if tables.parameters.current.format < GPU_MODELS:
        return take_trusted(tables.models.newest_first(row.name))
    spare = [
        model
        for track in tables.models.list_tracks(row.name)
        for model in take_trusted(tables.models.newest_of_track(row.name, track))
    ]
    return sorted(spare, key=lambda model: (model.generation, model.sha256), reverse=True)
