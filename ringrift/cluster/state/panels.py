"""The state's table of the evaluation panels whose candidates have no verdict yet.

A panel runs one stage at a time. Its members agree on the stage's results in a hashgraph, and the
state records them once a supermajority has confirmed the same results.
"""

import hashlib
from collections.abc import Iterator

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.state.table import Table
from ringrift.cluster.state.work import EvaluationWork
from ringrift.wire.hashgraph import GRAPH_ID_BYTES
from ringrift.wire.panels import Evidence, Stage, StageKind, Task, Terms, Vote, compute_quorum


class OpenStage(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A stage whose results have not been agreed yet.

    Attributes:
        id: The log index that started it.
        boots: Each member's boot number at that time, or 0 if it does not take part. A member that
            has restarted since must stay silent, because it has forgotten its events.
        confirmations: (member, hash of the results) for each member that has confirmed results.
    """

    id: int
    kind: StageKind
    tasks: tuple[Task, ...]
    boots: tuple[int, ...]
    confirmations: tuple[tuple[int, bytes], ...] = ()


class Panel(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A candidate's latest panel.

    Attributes:
        id: The log index that opened it.
        stages: The agreed stages, in order.
        current: The stage in progress, if any.
        excluded: The positions of the members whose results are discarded.
        proposal: The evidence that the members are voting on, if any.
        is_open: False once it has been abandoned. The row remains to count the attempt, unless an
            uncertified test continues from its results.
        baseline_simulations: Replaces `terms.simulations` against the baselines (format 15).
    """

    id: int
    terms: Terms
    stages: tuple[Stage, ...] = ()
    current: OpenStage | None = None
    excluded: tuple[int, ...] = ()
    proposal: Evidence | None = None
    votes: tuple[Vote, ...] = ()
    is_open: bool = True
    baseline_simulations: int | UnsetType = UNSET

    @property
    def quorum(self) -> int:
        return compute_quorum(len(self.terms.members))

    def build_work(self, stage: OpenStage, number: int) -> EvaluationWork:
        """Return the payload for the `number`-th of a stage's tasks."""
        work = EvaluationWork.for_task(self.terms, stage.id, number, stage.tasks)
        if self.baseline_simulations is UNSET or work.opponent == self.terms.champion:
            return work
        return replace(work, simulations=self.baseline_simulations)

    def compute_graph_id(self, stage: OpenStage) -> bytes:
        """Return the ID of a stage's hashgraph. The random seed makes it unique across clusters."""
        return hashlib.sha256(f"{self.terms.seed} {stage.id}".encode()).digest()[:GRAPH_ID_BYTES]


class Abandonments(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A configuration's panels that could not finish (format 15).

    Attributes:
        count: The number abandoned since a panel last reached a verdict.
        at_ms, reason: When and why the latest was abandoned.
        nodes: The members that kept the latest from finishing.
        champion: The champion that the latest was testing against.
        spent_tests: The tests against `champion` that ended in a fallback, or were withdrawn
            (formats 16 to 18). Only the digest still depends on them.
        other_spent_tests: The same for the other title's holder, by its hash (format 17).
    """

    count: int
    at_ms: int
    reason: str
    nodes: tuple[str, ...]
    champion: str | None
    spent_tests: int
    other_spent_tests: dict[str, int] | UnsetType = UNSET


class Panels:
    """The panels, keyed by the candidate's hash, and the abandonments, keyed by configuration."""

    def __init__(self) -> None:
        self.rows: Table[str, Panel] = Table("panels")
        self.abandonments: Table[str, Abandonments] = Table("abandonments")

    def find_abandonments(self, config: str, champion: str | None) -> Abandonments:
        """Return a configuration's row, or an empty one that has yet to be stored."""
        return self.abandonments.get(config) or Abandonments(
            count=0, at_ms=0, reason="", nodes=(), champion=champion, spent_tests=0
        )

    def count_spent_tests(self, config: str, champion: str | None) -> int:
        """Return the number of tests against a champion that no verdict records."""
        row = self.abandonments.get(config)
        if row is None:
            return 0
        if row.champion == champion:
            return row.spent_tests
        return (row.other_spent_tests or {}).get(champion or "", 0)

    def find_open(self, candidate: str) -> Panel | None:
        panel = self.rows.get(candidate)
        return panel if panel is not None and panel.is_open else None

    def iter_open(self) -> Iterator[Panel]:
        """Iterate over the open panels in a deterministic order. The table may change meanwhile."""
        return iter([panel for _, panel in sorted(self.rows.items()) if panel.is_open])

    def put(self, panel: Panel) -> None:
        self.rows[panel.terms.candidate] = panel
