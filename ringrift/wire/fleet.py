"""What an autoscaler or provider check reports to a node: the body of `POST /fleet`.

Reports are kept in memory and expire. They never enter the replicated state.
"""

from typing import Annotated

from msgspec import Meta

from ringrift.wire.views import Severity, View

MAX_INSTANCES = 500
MAX_FINDINGS = 50
MAX_TTL_S = 86_400
KIND_PREFIXES = ("autoscaler", "budget", "instance", "launch", "provider", "tailscale")
"""The first word of a finding's kind, which keeps it apart from the kinds that nodes detect."""

CostPerHour = Annotated[float, Meta(ge=0, le=1e6)]
_Text = Annotated[str, Meta(min_length=1)]


class Instance(View, frozen=True, omit_defaults=True):
    """A machine or batch job that is currently billed.

    Attributes:
        provider: The provider's name, such as `runpod`.
        id: The provider's ID for the instance.
        node: The ID of the node that runs on it. Defaults to the node with this `instance_id`.
        cost_per_hour: The price in US dollars, or None if unknown.
    """

    provider: _Text
    id: _Text
    node: str | None = None
    cost_per_hour: CostPerHour | None = None


class Finding(View, frozen=True, omit_defaults=True):
    """A problem that was detected outside the cluster.

    Attributes:
        kind: A stable problem code, such as `instance_not_joined`. It starts with `autoscaler_`,
            `budget_`, `instance_`, `launch_`, `provider_` or `tailscale_`.
        what: A short title that stays the same while the problem lasts.
        because: The cause.
        so: The consequence.
        fix: The suggested fix.
        severity: `problem`, or the less severe `warning`.
        node: The ID of the affected node, if any.
    """

    kind: Annotated[str, Meta(pattern=rf"^({'|'.join(KIND_PREFIXES)})_[a-z_]{{1,36}}\Z")]
    what: _Text
    because: str
    so: str = ""
    fix: str = ""
    severity: Severity = "warning"
    node: str | None = None


class WatchProblem(View, frozen=True):
    """A problem of `ringrift fleet watch`.

    Attributes:
        kind: A code from the problem catalog that starts with `watch_`.
        name: The affected host or task.
        because: The cause.
    """

    kind: _Text
    name: _Text
    because: str


class WatchReport(View, frozen=True):
    """The state of `ringrift fleet watch`.

    Attributes:
        overdue_after_s: The age at which the report means that the watcher is absent.
        problems: Its current problems.
    """

    overdue_after_s: Annotated[float, Meta(ge=1, le=MAX_TTL_S)]
    problems: Annotated[tuple[WatchProblem, ...], Meta(max_length=MAX_FINDINGS)] = ()


class FleetReport(View, frozen=True, omit_defaults=True):
    """The instances and findings of one source. Nodes shorten text to 200 characters.

    Attributes:
        source: The reporter's name. A report replaces the previous report of its source.
        ttl_s: Seconds until the report expires.
        instances: The instances that are currently billed.
        findings: The current problems.
        watch: The state of `ringrift fleet watch`. Such a report stays until it is replaced.
    """

    source: Annotated[str, Meta(pattern=r"^[A-Za-z0-9._:-]{1,64}\Z")]
    ttl_s: Annotated[float, Meta(ge=1, le=MAX_TTL_S)]
    instances: Annotated[tuple[Instance, ...], Meta(max_length=MAX_INSTANCES)] = ()
    findings: Annotated[tuple[Finding, ...], Meta(max_length=MAX_FINDINGS)] = ()
    watch: WatchReport | None = None

    def is_current(self, age_s: float) -> bool:
        """Return whether the report still applies at this age."""
        return self.watch is not None or age_s <= self.ttl_s
