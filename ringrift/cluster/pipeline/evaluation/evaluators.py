"""Decide which nodes may evaluate a candidate."""

import hashlib
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from dataclasses import replace as replace_fields
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.circuits import BackoffPolicy
from ringrift.cluster.pipeline.cluster.costs import size_match
from ringrift.cluster.pipeline.evaluation.challenges import find_challenge
from ringrift.cluster.pipeline.evaluation.matches import (
    build_evaluation_item,
    choose_challenge_simulations,
)
from ringrift.cluster.state.capacity import find_missing_capability
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, Needs
from ringrift.settings.schema import Settings
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire.panels import MIN_PANEL_SIZE

RECENT_S: Final = 600.0
"""How long an absent evaluator is awaited before a single node's results are trusted.

Replacing a rented machine takes a few minutes, and a liar must not be left alone meanwhile.
"""
CPU_TIMEOUT_S: Final = 1_800
"""The time limit of a GPU model's match on a CPU. Slower help would only delay the verdict."""
RETRY_BACKOFF: Final = BackoffPolicy(first_s=150.0, max_delays_s=(3600.0,))
"""The time until a failing evaluator is tried again. It starts below `RECENT_S`."""


@dataclass(frozen=True, slots=True)
class Evaluators:
    """The cluster's evaluators at one moment.

    Attributes:
        settings: The effective settings.
        unreachable: The nodes that gossip considers dead.
        blocked: The nodes that decline evaluation work, for example because their disk is full.
        retried: The failing nodes that are due another attempt.
        recent: The nodes that have been healthy within `RECENT_S`.
    """

    state: ClusterState
    settings: Settings
    unreachable: AbstractSet[str] = frozenset()
    blocked: AbstractSet[str] = frozenset()
    retried: AbstractSet[str] = frozenset()
    recent: AbstractSet[str] = frozenset()

    def is_failing(self, node: str) -> bool:
        """Return whether a node's latest evaluation jobs all failed."""
        return "evaluation" in self.state.failures.list_failing(node)

    def is_available(self, row: Member) -> bool:
        """Return whether a node would claim evaluation work and is not known to fail it."""
        return (
            row.is_schedulable
            and row.id not in self.unreachable
            and row.id not in self.blocked
            and (row.id in self.retried or not self.is_failing(row.id))
        )

    def is_healthy(self, row: Member) -> bool:
        return self.is_available(row) and not self.is_failing(row.id)

    def list_capable(self, model: Model) -> list[Member]:
        """Return the nodes, present or not, that could finish a candidate's matches in time.

        CPU nodes are slow with a GPU model, so they count only if the GPU nodes do not suffice: for
        a panel if consensus is required, or else for an evaluator other than the model's trainer.
        """
        state = self.state
        pipeline = self.settings.pipeline
        challenge = find_challenge(state, model)
        opponent = challenge.holder or HEURISTIC
        simulations = choose_challenge_simulations(state, challenge, pipeline)
        work = EvaluationWork(model.sha256, opponent, pipeline.evaluation_openings, simulations)
        item = build_evaluation_item(model.config, work, pipeline, pipeline.timeout_factor)

        def select(needs: Needs, timeout_s: int) -> list[Member]:
            return [
                row
                for row in state.members.rows.values()
                if row.may_connect
                and row.boot_record is not None
                and not find_missing_capability(
                    row.boot_record.abilities, "evaluation", needs, timeout_s
                )
            ]

        needs = size_match(state, item, self.unreachable).needs
        preferred = select(needs, item.timeout_s)
        if not needs.gpu:
            return preferred
        healthy = [row.id for row in preferred if self.is_healthy(row)]
        if self.settings.promotion.consensus == "required":
            is_enough = len(healthy) >= MIN_PANEL_SIZE
            timeout_s = item.timeout_s
        else:
            is_enough = any(node != model.maker for node in healthy)
            timeout_s = min(item.timeout_s, CPU_TIMEOUT_S)
        return preferred if is_enough else select(replace(needs, gpu=False), timeout_s)

    def list_available(self, model: Model, seed: str = "") -> list[Member]:
        """Return the nodes that can play a candidate's matches now, best first.

        A node that failed an audit of this candidate takes no further part in its test.
        """
        rows = [
            row
            for row in self.list_capable(model)
            if self.is_available(row) and not (row.conduct and row.conduct.model == model.sha256)
        ]
        return self._rank(rows, model, seed)

    def list_seatable(self, model: Model, seed: str = "") -> list[Member]:
        """Return the nodes that may join a candidate's panel, best first.

        A failing node can prove itself in an uncertified test. If consensus is required there is no
        such test, so it is seated when it is due another attempt.
        """
        is_required = self.settings.promotion.consensus == "required"
        return [
            row
            for row in self.list_available(model, seed)
            if row.panel_key and (is_required or not self.is_failing(row.id))
        ]

    def can_confirm(self, model: Model) -> bool:
        """Return whether a second evaluator is present, or may soon return.

        A node that reported a failed check needs a repair, so it is not awaited.
        """
        rows = (row for row in self.list_capable(model) if row.failed_check is None)
        return sum(row.id in self.recent or self.is_healthy(row) for row in rows) > 1

    def _rank(self, rows: Iterable[Member], model: Model, seed: str) -> list[Member]:
        def rank(row: Member) -> tuple[bool, bool, bytes]:
            draw = hashlib.sha256(f"{seed or model.sha256} {row.id}".encode()).digest()
            return self.is_failing(row.id), row.id == model.maker, draw

        return sorted(rows, key=rank)


class EvaluatorHistory:
    """The leader's memory of when each evaluator was last healthy, and when it last failed.

    The times are monotonic seconds, because the wall-clock times in the state may come from an
    earlier leader's clock.
    """

    def __init__(self) -> None:
        self._healthy_at: dict[str, float] | None = None
        self._failed_at: dict[tuple[str, int], float] = {}

    def observe(self, evaluators: Evaluators, now: float) -> Evaluators:
        """Update the history, and return `evaluators` with `retried` and `recent` filled in."""
        state = evaluators.state
        if self._healthy_at is None:
            # A new leader cannot know which nodes have only just left.
            self._healthy_at = dict.fromkeys(state.members.rows, now)
        self._healthy_at = {
            node: at for node, at in self._healthy_at.items() if now - at < RECENT_S
        }
        self._healthy_at.update(
            (row.id, now) for row in state.members.nodes() if evaluators.is_healthy(row)
        )
        streaks = {
            (node, streak.index): streak
            for node, kinds in state.failures.rows.items()
            if (streak := kinds.get("evaluation")) is not None
        }
        self._failed_at = {key: self._failed_at.get(key, now) for key in streaks}
        retried = {
            key[0]
            for key, streak in streaks.items()
            if now - self._failed_at[key] >= RETRY_BACKOFF.delay_s(streak.count)
        }
        return replace_fields(evaluators, retried=retried, recent=self._healthy_at.keys())
