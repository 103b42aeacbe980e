"""One handler for each kind of work. `base.WorkHandler` defines the interface."""

from collections.abc import Mapping
from typing import Any, cast

from msgspec import UNSET

from ringrift.node.state.work import Item, Kind
from ringrift.node.worker.kinds.base import WorkHandler
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.wire.job import JobSpec

HANDLERS: Mapping[Kind, WorkHandler[Any, Any, Any]] = {
    "selfplay": SelfplayHandler(),
    "training": TrainingHandler(),
    "evaluation": EvaluationHandler(),
}


def job_kind(job: JobSpec) -> Kind:
    """Return the kind of a job spec, which is also its serialization tag."""
    return cast("Kind", job.__struct_config__.tag)


def list_input_files(item: Item) -> tuple[str, ...]:
    """Return the distinct hashes of an item's input files, with its checkpoint last."""
    checkpoint = None if item.left is UNSET else item.left
    hashes = (*HANDLERS[item.kind].list_inputs(item.payload), checkpoint)
    return tuple(dict.fromkeys(sha256 for sha256 in hashes if sha256 is not None))
