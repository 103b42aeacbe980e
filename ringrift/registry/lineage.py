"""Build the metadata that describes an exported model."""

from ringrift.train.base.model_export import Ancestor, ExportMetadata
from ringrift.wire.views import ModelsView, ModelView

MAX_ANCESTORS = 1_000
"""Keeps the safetensors header far below its size limit."""


def build_export_metadata(model: ModelView, view: ModelsView) -> ExportMetadata:
    """Describe a model with its rating and its nearest `MAX_ANCESTORS` ancestors."""
    known = {other.sha256: other for other in view.models}
    lineage: list[Ancestor] = []
    parent, config = model.parent, model.transferred_from
    while parent is not None and len(lineage) < MAX_ANCESTORS:
        ancestor = known.pop(parent, None)
        lineage.append(Ancestor(parent, None if ancestor is None else ancestor.generation, config))
        if ancestor is None:
            break
        parent, config = ancestor.parent, ancestor.transferred_from or config
    return ExportMetadata(
        sha256=model.sha256,
        config=model.config,
        generation=model.generation,
        status=model.status,
        games_seen=model.games_seen,
        lineage=tuple(lineage),
        rating=None if model.rating.elo is None else model.rating,
        anchor=view.anchor,
        anchor_elo=view.anchor_elo,
        certificate=model.certificate,
        endorsement=model.endorsement,
    )
