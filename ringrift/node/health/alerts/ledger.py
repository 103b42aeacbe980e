"""The alerts that a cluster has sent or queued, as a map that voters can merge in any order.

Quorum loss must be reported while Raft cannot commit, so this record is not in the Raft log.
"""

import hashlib
from collections.abc import Iterable
from typing import Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from ringrift.wire.text import printable
from ringrift.wire.views import Severity

MAX_ALERTS = 400
"""With the text limits below, a full ledger fits in one query between nodes."""
MAX_NAME_BYTES = 64
MAX_TITLE_BYTES = 160
MAX_DETAIL_BYTES = 320
CONSENSUS_KEY = "consensus"
"""The key shared by `quorum_lost` and `no_leader`, which are phases of the same outage."""

_Name = Annotated[str, Meta(max_length=MAX_NAME_BYTES)]
_Detail = Annotated[str, Meta(max_length=MAX_DETAIL_BYTES)]
Timestamp = Annotated[int, Meta(ge=0, le=2**45)]
"""Unix milliseconds, limited to dates that can be formatted."""


class Alert(msgspec.Struct, frozen=True, kw_only=True):
    """The latest occurrence of a problem.

    Attributes:
        key: Identifies the problem on every node and across occurrences.
        about: The affected node, work item or game configuration.
        ended_ms: When the problem ended, or None while it is firing.
        revision: Orders changes. It is the time of the change or, if greater, the last plus one.
        delivered: Whether the webhook accepted this revision.
        flaps: The number of times that the problem returned soon after it ended.
    """

    key: _Name
    kind: _Name
    severity: Severity
    title: Annotated[str, Meta(max_length=MAX_TITLE_BYTES)]
    cause: _Detail
    fix: _Detail
    about: _Name
    started_ms: Timestamp
    ended_ms: Timestamp | None = None
    revision: Timestamp = 0
    delivered: bool = False
    flaps: Annotated[int, Meta(ge=0, le=16)] = 0

    @property
    def is_firing(self) -> bool:
        return self.ended_ms is None

    @property
    def is_closed(self) -> bool:
        """Whether its end was delivered. It is kept so that a stale copy cannot reopen it."""
        return self.delivered and not self.is_firing


def clip_text(text: str, max_bytes: int) -> str:
    """Return `text` as one printable line of at most `max_bytes` in UTF-8."""
    encoded = printable(text).encode(errors="replace")
    if len(encoded) <= max_bytes:
        return encoded.decode()
    return encoded[: max_bytes - len("…".encode())].decode(errors="ignore") + "…"


class AlertLedger:
    """At most `MAX_ALERTS` alerts by key. The undelivered alerts form the delivery queue."""

    def __init__(self) -> None:
        self._alerts: dict[str, Alert] = {}

    def get(self, key: str) -> Alert | None:
        return self._alerts.get(key)

    def list_all(self) -> tuple[Alert, ...]:
        """Return all alerts, most important first."""
        return tuple(sorted(self._alerts.values(), key=_rank_by_importance))

    def list_pending(self) -> tuple[Alert, ...]:
        """Return the undelivered alerts, most important first."""
        return tuple(alert for alert in self.list_all() if not alert.delivered)

    def count_free_slots(self) -> int:
        """Return how many alerts can be added without discarding one that is still open."""
        return MAX_ALERTS - sum(not alert.is_closed for alert in self._alerts.values())

    def digest(self) -> str:
        """Return a hash that is equal for ledgers that have nothing to merge."""
        versions = sorted((key, *_get_version(alert)) for key, alert in self._alerts.items())
        return hashlib.sha256(msgspec.json.encode(versions)).hexdigest()[:16]

    def merge(self, alerts: Iterable[Alert]) -> None:
        """Keep the newest version of each alert, discarding the least important if full."""
        for alert in alerts:
            known = self._alerts.get(alert.key)
            if known is None or _get_version(alert) > _get_version(known):
                self._alerts[alert.key] = alert
        if len(self._alerts) > MAX_ALERTS:
            self._alerts = {alert.key: alert for alert in self.list_all()[:MAX_ALERTS]}

    def enqueue(self, alerts: Iterable[Alert], now_ms: int) -> None:
        """Record local changes. Each replaces any undelivered change to the same alert."""
        self.merge(
            replace(alert, revision=self._next_revision(alert.key, now_ms), delivered=False)
            for alert in alerts
        )

    def mark_delivered(self, alerts: Iterable[Alert]) -> None:
        """Record a delivery. An alert that changed in the meantime stays queued."""
        self.merge(replace(alert, delivered=True) for alert in alerts)

    def _next_revision(self, key: str, now_ms: int) -> int:
        known = self._alerts.get(key)
        return now_ms if known is None else max(now_ms, known.revision + 1)


def _get_version(alert: Alert) -> tuple[int, bool]:
    return alert.revision, alert.delivered


def _rank_by_importance(alert: Alert) -> tuple[bool, bool, bool, int, str]:
    if alert.is_closed:  # The oldest are the first to be discarded.
        return True, True, True, -alert.revision, alert.key
    is_warning = alert.severity != "problem"
    return False, alert.key != CONSENSUS_KEY, is_warning, alert.started_ms, alert.key
