"""Planted bugs that the pipeline tier must catch. Each removes the defenses against one fault."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from unittest import mock

from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.pipeline.evaluation.candidates import Candidates
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.evaluation.panels import PanelSource
from ringrift.cluster.state import apply_files, apply_results, apply_work
from ringrift.cluster.state.sessions import Sessions
from ringrift.cluster.state.table import MAX_STORED_INT
from ringrift.node.health import problems
from ringrift.node.health.detectors import failed_jobs
from ringrift.node.health.detectors import panels as panel_problems
from ringrift.node.net import access
from ringrift.sim.checkers.rules import Rule
from ringrift.sim.pipeline.plan import Consensus, Scenario
from ringrift.sim.pipeline.safety import SafetyChecker
from ringrift.wire.panels import MIN_PANEL_SIZE

Patch = tuple[object, str, object]

_init_panel_source = PanelSource.__init__
_list_capable = Evaluators.list_capable


@dataclass(frozen=True)
class PipelineMutant:
    """A bug, the seeds that provoke it, and the rules that may report it."""

    scenario: Scenario
    consensus: Consensus
    rules: tuple[Rule, ...]
    patches: tuple[Patch, ...]
    nodes: int | None = None

    @contextmanager
    def active(self) -> Iterator[None]:
        with ExitStack() as stack:
            for patch in self.patches:
                stack.enter_context(mock.patch.object(*patch))
            yield


def _init_without_refills(source: PanelSource, *arguments) -> None:
    _init_panel_source(source, *arguments)
    source._can_refill = False


def _count_evaluators_now(candidates: Candidates, challenge) -> bool:
    """Use a panel exactly while enough evaluators are present, whatever happened before."""
    model = challenge.model
    has_panel = candidates._state.panels.find_open(model.sha256) is not None
    return has_panel or len(candidates._evaluators.list_seatable(model)) >= MIN_PANEL_SIZE


def _list_only_gpu_nodes(evaluators: Evaluators, model) -> list:
    rows = _list_capable(evaluators, model)
    return [row for row in rows if row.has_gpu or not is_gpu_model(evaluators.state, model)]


def _is_reachable(evaluators: Evaluators, row) -> bool:
    return row.is_schedulable and row.id not in evaluators.unreachable


NO_REFILL_OR_FALLBACK = (
    (PanelSource, "__init__", _init_without_refills),
    (Candidates, "_needs_panel", _count_evaluators_now),
)
BROKEN_NODES_SEATED = (
    *NO_REFILL_OR_FALLBACK,
    (Evaluators, "is_available", _is_reachable),
    (Evaluators, "is_failing", lambda *_: False),
)
WORKERS_CONTROL_MATCHES = ((access, "_affects_verdict", lambda *_: False),)
ONE_NODE_IS_TRUSTED = ((Evaluators, "can_confirm", lambda *_: False),)
PROPOSER_UNCHECKED = (SafetyChecker, "_check_proposer", lambda *_: None)
"""Disables the rule that would fire first, to show that the damage itself is detected too."""
DAMAGED: tuple[Rule, ...] = ("no unexpected exceptions", "snapshots reload", "views decode")
FAILURE_DETECTORS = (failed_jobs.detect, panel_problems.detect)
STALLED: tuple[Rule, ...] = ("stronger models are promoted",)

PIPELINE_MUTANTS = {
    "outcomes_unchecked": PipelineMutant(
        "limit_values", "auto", DAMAGED, ((apply_results, "_check_outcome", lambda *_: None),)
    ),
    "shards_unchecked": PipelineMutant(
        "limit_values",
        "auto",
        (*DAMAGED, "honest reports are accepted"),
        (
            (apply_files, "check_shard", lambda *_: None),
            (apply_files, "MAX_TOTAL", MAX_STORED_INT),
        ),
    ),
    "sessions_unlimited": PipelineMutant(
        "limit_values",
        "auto",
        ("no command is refused forever",),
        ((Sessions, "close_surplus", lambda *_: 0),),
    ),
    "crashing_node_seated": PipelineMutant(
        "crashing", "auto", STALLED, BROKEN_NODES_SEATED, nodes=6
    ),
    "full_node_seated": PipelineMutant("full_disk", "auto", STALLED, BROKEN_NODES_SEATED, nodes=6),
    "failing_node_not_reported": PipelineMutant(
        "crashing",
        "required",
        ("health explains stalls",),
        (
            (
                problems,
                "DETECTORS",
                [it for it in problems.DETECTORS if it not in FAILURE_DETECTORS],
            ),
        ),
        nodes=6,
    ),
    "seats_not_refilled": PipelineMutant("churn", "auto", STALLED, NO_REFILL_OR_FALLBACK, nodes=7),
    "trainer_evaluates_alone": PipelineMutant(
        "lone_gpu",
        "auto",
        ("weaker models are not promoted",),
        ((Evaluators, "list_capable", _list_only_gpu_nodes),),
    ),
    "worker_queues_promotion_matches": PipelineMutant(
        "report_and_leave",
        "auto",
        ("weaker models are not promoted",),
        (
            *WORKERS_CONTROL_MATCHES,
            *ONE_NODE_IS_TRUSTED,
            *NO_REFILL_OR_FALLBACK,
            PROPOSER_UNCHECKED,
        ),
        nodes=6,
    ),
    "one_node_is_trusted": PipelineMutant(
        "inflating",
        "auto",
        ("weaker models are not promoted",),
        ONE_NODE_IS_TRUSTED,
        nodes=5,
    ),
    "matches_not_frozen": PipelineMutant(
        "rewrite_verdict",
        "required",
        ("verdicts freeze their matches",),
        ((apply_work, "is_frozen", lambda *_: False), PROPOSER_UNCHECKED),
    ),
    "worker_cancels_panel_tasks": PipelineMutant(
        "cancel_tasks",
        "required",
        ("only voters control promotion work",),
        WORKERS_CONTROL_MATCHES,
    ),
}
