"""Format alerts as Slack-compatible JSON: `text` for chat, and structured fields for programs."""

import datetime as dt
from collections.abc import Sequence

import msgspec

from ringrift.base.format import format_duration
from ringrift.node.health.alerts.ledger import Alert
from ringrift.wire.text import printable

MAX_LISTED_ALERTS = 10
"""The number of alerts in `text`. The `alerts` field is always complete."""
MAX_DETAILED_ALERTS = 3


def encode_notification(alerts: Sequence[Alert], cluster: str, node: str) -> bytes:
    """Return the request body for a batch of alerts that `node` sends for the cluster ID."""
    return msgspec.json.encode(
        {
            "text": _format_text(alerts, cluster, node),
            "cluster": cluster,
            "sender": node,
            "alerts": [_describe_alert(alert) for alert in alerts],
        }
    )


def _describe_alert(alert: Alert) -> dict[str, str | None]:
    return {
        "id": f"{alert.key}-{alert.started_ms}",
        "status": "firing" if alert.is_firing else "resolved",
        "kind": alert.kind,
        "severity": alert.severity,
        "title": alert.title,
        "cause": alert.cause,
        "fix": alert.fix,
        "about": alert.about,
        "started_at": _format_time(alert.started_ms),
        "ended_at": None if alert.ended_ms is None else _format_time(alert.ended_ms),
    }


def _format_text(alerts: Sequence[Alert], cluster: str, node: str) -> str:
    lines: list[str] = []
    for position, alert in enumerate(alerts[:MAX_LISTED_ALERTS]):
        if alert.ended_ms is not None:
            duration = format_duration((alert.ended_ms - alert.started_ms) / 1000)
            lines.append(f"*Resolved* after {duration}: {_escape(alert.title)}")
            continue
        flapping = " (flapping)" if alert.flaps > 1 else ""
        lines.append(f"*{alert.severity.capitalize()}*{flapping}: {_escape(alert.title)}")
        details = {"Cause": alert.cause, "Fix": alert.fix} if position < MAX_DETAILED_ALERTS else {}
        lines += (f"    {label}: {_escape(text)}" for label, text in details.items() if text)
    if others := alerts[MAX_LISTED_ALERTS:]:
        firing = sum(alert.is_firing for alert in others)
        lines.append(f"{len(others)} more: {firing} firing, {len(others) - firing} resolved")
    lines.append(f"ringrift cluster {_escape(cluster[:8])}, reported by {_escape(node)}")
    return "\n".join(lines)


def _escape(text: str) -> str:
    """Disable Slack links and mentions, and the plain @mentions of compatible services."""
    escaped = printable(text).replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    return escaped.replace("@", "@\N{ZERO WIDTH SPACE}")


def _format_time(at_ms: int) -> str:
    return f"{dt.datetime.fromtimestamp(at_ms // 1000, dt.UTC):%Y-%m-%dT%H:%M:%SZ}"
