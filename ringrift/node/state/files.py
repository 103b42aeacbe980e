"""Says which files work may still read, and which nodes have them.

Shards in the index; networks that play, are measured, or are gone back to; and the optimisers that
a fit may go on with. All other files may go.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Literal, NamedTuple

from ringrift.node.state.models import Model, is_trusted
from ringrift.node.state.tables import Tables
from ringrift.node.state.work import EvaluationWork, TrainingWork

FileKind = Literal["shard", "network", "optimiser"]
FORMER_CHAMPIONS, SPARE_PARENTS = 2, 2
"""Of a configuration, kept to go back to; and its newest networks, of which a fit goes on from one
that can be had."""


class NeededFile(NamedTuple):
    """A file by its hash, and the nodes that said they have it."""

    sha256: str
    kind: FileKind
    holders: tuple[str, ...]


def iter_needed_files(tables: Tables) -> Iterator[NeededFile]:
    """Every file that work may still read, those that are hardest to replace first."""
    playing, going_on = models_in_use(tables)
    for model in playing:
        yield NeededFile(model.sha256, "network", model.holders)
    for model in going_on:
        if model.provenance.state is not None:
            yield NeededFile(model.provenance.state, "optimiser", model.state_holders)
    for shard in list(tables.shards.rows.values()):
        yield NeededFile(shard.facts.sha256, "shard", shard.holders)


def models_in_use(tables: Tables) -> tuple[list[Model], list[Model]]:
    """The models whose networks are needed, and those whose optimisers are."""
    playing: dict[str, None] = {}
    going_on: dict[str, None] = {}
    for name, row in tables.configs.rows.items():
        champions = tables.models.with_verdict(name, "promoted")
        undecided = tables.models.with_verdict(name, None)
        newest = (m for m in tables.models.newest_first(name) if is_trusted(m, row.champion))
        spare = (
            list(islice(newest, SPARE_PARENTS)) or tables.models.for_config(name)[-SPARE_PARENTS:]
        )
        kept = [*undecided, *spare, *champions[-1:]]
        going_on |= dict.fromkeys(model.sha256 for model in kept)
        going_on |= {} if row.champion is None else {row.champion: None}
        playing |= {} if row.generator is None else {row.generator: None}
        playing |= dict.fromkeys(model.sha256 for model in champions[-1 - FORMER_CHAMPIONS :])
        # Keep what is needed to undo the latest promotions and rollbacks.
        for undoable in (row.former_champions or (), row.rolled_back or ()):
            playing |= dict.fromkeys(undoable[-FORMER_CHAMPIONS:])
            going_on |= dict.fromkeys(undoable[-1:])
    for item in [*tables.work.pending(), *tables.work.claimed()]:
        match item.payload:
            case TrainingWork(parent=str() as parent):
                going_on[parent] = None
            case EvaluationWork(candidate=candidate, opponent=opponent):
                playing |= dict.fromkeys([candidate, opponent])
            case _:
                pass
    rows = tables.models.rows
    return (
        [rows[sha256] for sha256 in playing | going_on if sha256 in rows],
        [rows[sha256] for sha256 in going_on if sha256 in rows],
    )
