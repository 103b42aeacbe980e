"""Describe costs and upgrade progress, for the dashboard and the CLI."""

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.wire.views import StatusView


def format_price(dollars: float | None) -> str:
    """Format a price in US dollars, with a third decimal for prices below ten cents."""
    if dollars is None:
        return text.UNKNOWN
    return f"${dollars:,.{3 if 0 < dollars < 0.1 else 2}f}"


def has_hosting(status: StatusView) -> bool:
    """Return whether the provider or cost of any node is known."""
    return any(node.provider or node.cost_per_hour is not None for node in status.nodes)


def describe_cost(status: StatusView) -> str:
    """Format the cluster's hourly cost, or return an empty string if no cost is known."""
    if (cost := status.cost) is None:
        return ""
    total = f"{format_price(cost.per_hour)}/h"
    return f"{total} + {plural(cost.unknown, 'unknown cost')}" if cost.unknown else total


def is_upgrading(status: StatusView) -> bool:
    """Return whether an upgrade is known to be in progress. Builds may also differ permanently."""
    return status.upgrade is not None and bool(status.upgrade.held_by)


def get_upgrade_label(status: StatusView) -> str:
    """Return the label for the facts from `describe_upgrade`."""
    return "Upgrade" if is_upgrading(status) else "Builds"


def describe_upgrade(status: StatusView) -> list[str]:
    """List the progress of an upgrade and its format hold, most important first."""
    if (upgrade := status.upgrade) is None:
        return []
    facts: list[str] = []
    if upgrade.target is not None:
        facts.append(f"{upgrade.upgraded} of {upgrade.total} nodes run {upgrade.target}")
    if upgrade.held_by:
        facts.append(
            f"state format held at {status.active_format} for {text.about(upgrade.held_s)}"
        )
    if upgrade.target is None and len(upgrade.builds) > 1:
        facts += (f"{count} on {build}" for build, count in upgrade.builds.items())
    return facts
