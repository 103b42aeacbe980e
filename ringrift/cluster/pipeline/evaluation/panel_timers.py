"""Measure how long each panel has been waiting. The timers exist only in the leader's memory."""

from collections.abc import Iterator
from typing import Literal

from ringrift.cluster.pipeline.cluster.expiry import TimeoutTracker
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.state.panels import OpenStage, Panel
from ringrift.cluster.state.state import ClusterState
from ringrift.stats.panel.evidence import count_assumed_liars

Wait = Literal["quorum", "stage", "stragglers", "agreement", "vote"]
"""What a panel is waiting for.

    quorum      A supermajority of its members to be reachable.
    stage       The current stage to end.
    stragglers  The remaining tasks, since more members finished than can be lying.
    agreement   The members to agree, since every task has ended.
    vote        The members to vote.
"""


class PanelTimers:
    """The start times of the open panels' waits, and the restarts of their current stages."""

    def __init__(self) -> None:
        self._now = 0.0
        self._started = TimeoutTracker[tuple[str, int, Wait]]()
        self._stage_ids: dict[tuple[int, int], set[int]] = {}

    def observe(self, evaluators: Evaluators, now: float) -> None:
        """Start the timers of new waits, and discard those of waits that have ended."""
        state = evaluators.state
        panels = [it for it in state.panels.iter_open() if state.configs.is_active(it.terms.config)]
        keys = (
            _build_key(panel, wait) for panel in panels for wait in _list_waits(evaluators, panel)
        )
        self._now = now
        self._started.overdue(dict.fromkeys(keys, 0.0), now)
        self._stage_ids = {
            (key := (panel.id, len(panel.stages))): self._stage_ids.get(key, set()) | {stage.id}
            for panel in panels
            if (stage := panel.current) is not None
        }

    def measure(self, panel: Panel, wait: Wait) -> float:
        """Return the seconds for which a panel has been in a wait, or 0 if it is not."""
        return self._now - self._started.get(_build_key(panel, wait), self._now)

    def count_restarts(self, panel: Panel) -> int:
        """Return how often the current stage has been restarted."""
        return max(0, len(self._stage_ids.get((panel.id, len(panel.stages)), ())) - 1)


def _build_key(panel: Panel, wait: Wait) -> tuple[str, int, Wait]:
    step = panel.id if panel.current is None or wait == "quorum" else panel.current.id
    return panel.terms.candidate, step, wait


def _list_waits(evaluators: Evaluators, panel: Panel) -> Iterator[Wait]:
    if len(list_reachable_members(evaluators, panel)) < panel.quorum:
        yield "quorum"
    if panel.proposal is not None:
        yield "vote"
    if (stage := panel.current) is not None:
        yield "stage"
        unfinished = list_unfinished_members(evaluators.state, panel, stage)
        items = evaluators.state.work.find_panel_tasks(panel.terms.config, stage.id).values()
        finished = {item.target for item in items if item.state == "completed"}
        if not unfinished:
            yield "agreement"
        elif len(finished) > count_assumed_liars(panel.terms):
            yield "stragglers"


def list_reachable_members(evaluators: Evaluators, panel: Panel) -> list[int]:
    """Return the positions of the members that can take part in consensus."""
    return [
        at
        for at, member in enumerate(panel.terms.members)
        if at not in panel.excluded
        and member.node not in evaluators.unreachable
        and (row := evaluators.state.members.rows.get(member.node)) is not None
        and row.is_node
    ]


def list_unfinished_members(state: ClusterState, panel: Panel, stage: OpenStage) -> set[int]:
    """Return the positions of the members that have a pending or running task."""
    items = state.work.find_panel_tasks(panel.terms.config, stage.id)
    return {stage.tasks[number].member for number, item in items.items() if item.live}
