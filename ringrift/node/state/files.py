"""List the files that the cluster still needs and the nodes that hold them.

These are the indexed shards, the models used for self-play, matches or rollback, the optimizer
states that training may resume from, and the evidence files. All other files can be deleted.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Literal, NamedTuple

from ringrift.node.state.formats import GPU_MODELS, LEARNING_CONTROLS
from ringrift.node.state.models import ConfigRow, Model, is_trusted
from ringrift.node.state.tables import Tables
from ringrift.node.state.work import EvaluationWork, TrainingWork, TransferWork

FileKind = Literal["shard", "network", "optimiser", "evidence"]
FORMER_CHAMPIONS, SPARE_PARENTS = 2, 2
"""Models kept per configuration: former champions for rollback, and recent training parents."""
RATING_OPPONENTS = 8
"""Former champions kept per configuration for rating matches, unless their files are gone."""


class NeededFile(NamedTuple):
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
    for shard in list(tables.shards.rows.values()):
        yield NeededFile(shard.facts.sha256, "shard", shard.holders)


def find_models_in_use(tables: Tables) -> tuple[list[Model], list[Model]]:
    """Return the models whose weights are needed, and those whose optimizer state is needed."""
    weights: dict[str, None] = {}
    resumable: dict[str, None] = {}
    for name, row in tables.configs.rows.items():
        champions = tables.models.with_verdict(name, "promoted")
        undecided = tables.models.with_verdict(name, None)
        spare = _list_spare_parents(tables, row) or tables.models.for_config(name)[-SPARE_PARENTS:]
        kept = [*undecided, *spare, *champions[-1:]]
        resumable |= dict.fromkeys(model.sha256 for model in kept)
        resumable |= {} if row.champion is None else {row.champion: None}
        weights |= dict.fromkeys(filter(None, (row.generator, row.cpu_generator or None)))
        weights |= dict.fromkeys(model.sha256 for model in champions[-1 - FORMER_CHAMPIONS :])
        if tables.charter.current.format >= LEARNING_CONTROLS:
            opponents = champions[-1 - RATING_OPPONENTS :]
            weights |= dict.fromkeys(model.sha256 for model in opponents if model.holders)
        # Keep the models needed to undo the latest promotions and rollbacks.
        for undoable in (row.former_champions or (), row.rolled_back or ()):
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
    newest = (m for m in tables.models.newest_first(row.name) if is_trusted(m, row.champion))
    if tables.charter.current.format < GPU_MODELS:
        return list(islice(newest, SPARE_PARENTS))
    tracks, spare, counts = len(tables.models.list_tracks(row.name)), list[Model](), Counter[str]()
    for model in newest:
        counts[model.track] += 1
        if counts[model.track] <= SPARE_PARENTS:
            spare.append(model)
            if len(spare) == tracks * SPARE_PARENTS:
                break
    return spare
