"""Decide which voter sends webhook notifications, and what it sends. Performs no I/O.

Voters that have a webhook poll each other. The sender is the ready voter that has been a candidate
the longest or, if none is ready, the longest-standing candidate. Raft leadership plays no part, so
elections neither repeat nor lose notifications, and there is still a sender without a quorum.

Every candidate tracks problems and merges the other ledgers, so that it can take over. Only the
sender changes alerts and delivers them.
"""

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.node.health.alerts.ledger import (
    CONSENSUS_KEY,
    MAX_ALERTS,
    MAX_DETAIL_BYTES,
    MAX_NAME_BYTES,
    MAX_TITLE_BYTES,
    Alert,
    AlertLedger,
    Timestamp,
    clip_text,
)
from ringrift.node.membership.liveness import HEALTH_TIMEOUT_S
from ringrift.wire.fixes import resolve_fixes, summarize_fix
from ringrift.wire.problems import kinds
from ringrift.wire.problems.model import identify
from ringrift.wire.views import ProblemView, Severity, StatusView

FIRE_AFTER_S = 10.0
"""How long a problem must be reported before it is sent."""
RESOLVE_AFTER_S = 30.0
MAX_RESOLVE_AFTER_S = 900.0
"""How long a problem must be absent before its end is sent. The delay doubles with each flap."""
FLAP_WINDOW_MS = 3_600_000
MAX_FLAPS = 5
WARM_UP_S = HEALTH_TIMEOUT_S + max(kind.report_after_s for kind in kinds.KINDS.values())
"""The time that a restarted node needs to detect existing problems again."""
BATCH_WAIT_S = 3.0
"""The time for related problems to join a notification."""
PEER_TIMEOUT_S = 8.0
TAKEOVER_S = 10.0
"""How long a candidate must rank first before it sends. The previous sender yields meanwhile."""
MAX_UPDATE_GAP_S = 5.0
"""A longer gap between updates means that this process was suspended, and its ledger is stale."""
MIN_RETRY_S = 2.0
MAX_RETRY_S = 300.0
MAX_RETRY_AFTER_S = 3_600.0
"""Limit on a server's `Retry-After`, so that one wrong header cannot silence alerts for days."""
MAX_FAILURES = 3
"""Consecutive delivery failures after which the sender is unhealthy and yields to another voter."""
SEE_HEALTH = "Run `ringrift health` for all steps."


class Candidacy(msgspec.Struct, frozen=True, kw_only=True):
    """A voter's response to a poll.

    Attributes:
        has_webhook: Whether it has a webhook URL.
        since_ms: When it became a candidate, or None if it is not one, as while it stops.
        ready: Whether it has a quorum and a current view of the cluster.
        alerts: Its ledger, which is omitted if the requester has the same one.
    """

    has_webhook: bool = False
    since_ms: Timestamp | None = None
    ready: bool = False
    alerts: Annotated[tuple[Alert, ...], Meta(max_length=MAX_ALERTS)] = ()


@dataclass(frozen=True, slots=True)
class _Peer:
    since_ms: int
    ready: bool
    received_at: float


class AlertNotifier:
    """The notification state of one node. Times named `now` are monotonic seconds.

    Attributes:
        sender: The ID of the voter that ranks first, or None if there is no candidate.
        failures: The number of consecutive delivery failures.
        overflow: The number of problems that are not sent because the ledger is full.
    """

    def __init__(self, me: str, min_severity: Severity, now_ms: int) -> None:
        self.ledger = AlertLedger()
        self.sender: str | None = None
        self.failures = self.overflow = 0
        self._me = me
        self._min_severity = min_severity
        self._since_ms = now_ms
        self._is_candidate = self._is_ready = False
        self._peers: dict[str, _Peer] = {}
        self._updated_at = self._retry_at = -math.inf
        self._first_since = self._ready_since = self._warm_at = self._pending_since = math.inf
        self._present_since: dict[str, float] = {}
        self._last_seen_at: dict[str, float] = {}

    def describe(self, digest: str) -> Candidacy:
        """Respond to a poll from a node whose ledger has `digest`."""
        return Candidacy(
            has_webhook=True,
            since_ms=self._since_ms if self._is_candidate else None,
            ready=self._is_ready,
            alerts=() if digest == self.ledger.digest() else self.ledger.list_all(),
        )

    def record_peer(self, node: str, response: Candidacy, now: float) -> None:
        """Record another voter's response to a poll."""
        self.ledger.merge(response.alerts)
        self._peers.pop(node, None)
        if response.since_ms is not None:
            self._peers[node] = _Peer(response.since_ms, response.ready, now)

    def update(
        self, status: StatusView, problems: Sequence[ProblemView], now: float, now_ms: int
    ) -> None:
        """Track the current problems and, on the sender, queue their starts and ends.

        Args:
            status: This node's status.
            problems: The problems before merging, including those hidden by a loss of quorum.
            now: The monotonic time.
            now_ms: The wall-clock time.
        """
        self._choose_sender(status, now)
        current = _index_problems(problems, self.ledger)
        self._present_since = {key: self._present_since.get(key, now) for key in current}
        self._last_seen_at = {
            key: at
            for key, at in (self._last_seen_at | dict.fromkeys(current, now)).items()
            if key in current or ((alert := self.ledger.get(key)) and alert.is_firing)
        }
        self.overflow = 0
        if self.is_sending(now):
            self.ledger.enqueue(list(self._find_ends(current, now, now_ms)), now_ms)
            self.ledger.enqueue(list(self._find_starts(status, current, now, now_ms)), now_ms)
        if self.ledger.list_pending():
            self._pending_since = min(self._pending_since, now)
        else:  # Possibly delivered by another voter.
            self._reset_delivery()

    def is_sending(self, now: float) -> bool:
        """Return whether this node is currently the sender."""
        is_current = now - self._updated_at <= MAX_UPDATE_GAP_S
        return is_current and now - self._first_since >= TAKEOVER_S

    def next_batch(self, now: float) -> tuple[Alert, ...]:
        """Return the alerts to deliver now in one notification, if any."""
        is_due = now >= max(self._pending_since + BATCH_WAIT_S, self._retry_at)
        return self.ledger.list_pending() if is_due and self.is_sending(now) else ()

    def record_delivery(self, batch: Sequence[Alert]) -> None:
        """Record that the webhook accepted a batch."""
        self.ledger.mark_delivered(batch)
        self._reset_delivery()

    def record_failure(self, now: float, retry_after_s: float = 0.0) -> None:
        """Back off after a failed delivery, and eventually rank behind the other candidates.

        `retry_after_s` is the delay that the server requested.
        """
        self.failures += 1
        backoff_s = compute_backoff_s(self.failures, MIN_RETRY_S, MAX_RETRY_S)
        self._retry_at = now + max(backoff_s, min(retry_after_s, MAX_RETRY_AFTER_S))
        if self.failures >= MAX_FAILURES:
            behind_peers = (peer.since_ms + 1 for peer in self._peers.values())
            self._since_ms = max([self._since_ms, *behind_peers])

    def _reset_delivery(self) -> None:
        self.failures = 0
        self._retry_at = -math.inf
        self._pending_since = math.inf

    def _choose_sender(self, status: StatusView, now: float) -> None:
        is_ready = status.readiness == "ready"
        # After a suspension or a partition, learn what other voters sent before sending anything.
        if now - self._updated_at > MAX_UPDATE_GAP_S or (is_ready and not self._is_ready):
            self._first_since = self._ready_since = math.inf
        self._updated_at = now
        self._is_ready = is_ready
        self._is_candidate = self._me in status.voters and status.readiness != "stopping"
        self._ready_since = min(self._ready_since, now) if is_ready else math.inf
        self._warm_at = min(self._warm_at, self._ready_since + WARM_UP_S)

        self._peers = {
            node: peer
            for node, peer in self._peers.items()
            if now - peer.received_at < PEER_TIMEOUT_S
        }
        ranks = [(not peer.ready, peer.since_ms, node) for node, peer in self._peers.items()]
        if self._is_candidate:
            ranks.append((not is_ready, self._since_ms, self._me))
        self.sender = min(ranks)[-1] if ranks else None
        self._first_since = min(self._first_since, now) if self.sender == self._me else math.inf

    def _find_starts(
        self, status: StatusView, current: dict[str, ProblemView], now: float, now_ms: int
    ) -> Iterator[Alert]:
        """Yield the alerts for problems that are new or have become more severe."""
        free_slots = self.ledger.count_free_slots()
        for key, problem in current.items():
            present_s = now - self._present_since[key]
            known = self.ledger.get(key)
            if present_s < FIRE_AFTER_S or problem.severity not in ("problem", self._min_severity):
                continue
            if known is not None and not known.is_closed:
                # If its end was never delivered, the receiver still knows the same occurrence.
                is_escalated = (known.severity, problem.severity) == ("warning", "problem")
                if is_escalated or not known.is_firing:
                    yield _build_alert(key, problem, status, known.started_ms, known.flaps)
                continue
            free_slots -= 1
            if free_slots < 0 and key != CONSENSUS_KEY:
                self.overflow += 1
                continue
            started_ms = max(0, now_ms - round(1000 * max(problem.since_s or 0.0, present_s)))
            yield _build_alert(key, problem, status, started_ms, _count_flaps(known, now_ms))

    def _find_ends(
        self, current: dict[str, ProblemView], now: float, now_ms: int
    ) -> Iterator[Alert]:
        """Yield the ended alerts. Only a ready node can confirm that a problem is gone."""
        for alert in self.ledger.list_all():
            if not alert.is_firing or alert.key in current:
                continue
            seen_at = self._last_seen_at.get(alert.key)
            if seen_at is None and alert.key != CONSENSUS_KEY and now < self._warm_at:
                continue
            absent_s = now - max(self._ready_since, -math.inf if seen_at is None else seen_at)
            if absent_s >= compute_backoff_s(alert.flaps + 1, RESOLVE_AFTER_S, MAX_RESOLVE_AFTER_S):
                # If this node never saw the problem, it does not know when it ended.
                is_observed = seen_at is not None or alert.key == CONSENSUS_KEY
                ended_ms = now_ms - round(1000 * absent_s) if is_observed else now_ms
                yield replace(alert, ended_ms=max(ended_ms, alert.started_ms))


def _index_problems(problems: Sequence[ProblemView], ledger: AlertLedger) -> dict[str, ProblemView]:
    """Return the most severe problem for each alert key, most severe first."""
    indexed: dict[str, ProblemView] = {}
    for problem in sorted(problems, key=lambda problem: problem.severity != "problem"):
        indexed.setdefault(_compute_key(problem), problem)
    return indexed


def _compute_key(problem: ProblemView) -> str:
    if problem.kind in (kinds.QUORUM_LOST.code, kinds.NO_LEADER.code):
        return CONSENSUS_KEY
    kind, subject = identify(problem)
    return hashlib.sha256(f"{kind} {subject}".encode(errors="replace")).hexdigest()[:16]


def _count_flaps(previous: Alert | None, now_ms: int) -> int:
    if previous is None or now_ms - (previous.ended_ms or 0) >= FLAP_WINDOW_MS:
        return 0
    return min(previous.flaps + 1, MAX_FLAPS)


def _build_alert(
    key: str, problem: ProblemView, status: StatusView, started_ms: int, flaps: int
) -> Alert:
    return Alert(
        key=key,
        kind=clip_text(problem.kind, MAX_NAME_BYTES),
        severity=problem.severity,
        title=clip_text(problem.what, MAX_TITLE_BYTES),
        cause=clip_text(problem.because, MAX_DETAIL_BYTES),
        fix=_summarize_fix(problem, status),
        about=clip_text(problem.about, MAX_NAME_BYTES),
        started_ms=started_ms,
        flaps=flaps,
    )


def _summarize_fix(problem: ProblemView, status: StatusView) -> str:
    """Return as many whole steps as fit, because a truncated command is unsafe to paste."""
    for count in range(len(problem.fix), 0, -1):
        shortened = replace(status, problems=(replace(problem, fix=problem.fix[:count]),))
        steps = "".join(map(summarize_fix, resolve_fixes(shortened).problems or ()))
        text = steps if count == len(problem.fix) else f"{steps} {SEE_HEALTH}"
        if len(text.encode(errors="replace")) <= MAX_DETAIL_BYTES:
            return clip_text(text, MAX_DETAIL_BYTES)
    return SEE_HEALTH if problem.fix else ""
