"""One handler for each kind of work. `base.WorkHandler` defines the interface."""

from collections.abc import Mapping
from typing import Any, cast

from msgspec import UNSET

from ringrift.cluster.state.work import Item, Kind, TransferWork
from ringrift.node.worker.kinds.base import WorkHandler
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.node.worker.kinds.panel_task import PanelTaskHandler
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.node.worker.kinds.transfer import TransferHandler
from ringrift.wire.job import EvaluationJob, JobSpec, TransferJob

HANDLERS: Mapping[Kind, WorkHandler[Any, Any, Any]] = {
    "selfplay": SelfplayHandler(),
    "training": TrainingHandler(),
    "evaluation": EvaluationHandler(),
}
_TRANSFER, _PANEL_TASK = TransferHandler(), PanelTaskHandler()


def get_handler(item: Item) -> WorkHandler[Any, Any, Any]:
    """Return the handler that runs an item. Transfers and panel tasks have their own handlers."""
    if item.panel_task is not None:
        return _PANEL_TASK
    return _TRANSFER if isinstance(item.payload, TransferWork) else HANDLERS[item.kind]


def get_job_handler(job: JobSpec) -> WorkHandler[Any, Any, Any]:
    """Return the handler that built a job spec."""
    if isinstance(job, EvaluationJob) and job.games:
        return _PANEL_TASK
    return _TRANSFER if isinstance(job, TransferJob) else HANDLERS[job_kind(job)]


def job_kind(job: JobSpec) -> Kind:
    """Return the kind of work that a job spec performs."""
    return "training" if isinstance(job, TransferJob) else cast("Kind", job.__struct_config__.tag)


def list_input_files(item: Item) -> tuple[str, ...]:
    """Return the distinct hashes of an item's input files, with its checkpoint last."""
    checkpoint = None if item.left is UNSET else item.left
    hashes = (*get_handler(item).list_inputs(item.payload), checkpoint)
    return tuple(dict.fromkeys(sha256 for sha256 in hashes if sha256 is not None))
