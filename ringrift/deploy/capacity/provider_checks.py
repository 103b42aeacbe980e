"""Compare provider accounts with the cluster's members. The checks are pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Final

from ringrift.deploy.capacity.providers import ProviderInstance
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.fleet import MAX_FINDINGS, MAX_INSTANCES, Finding, FleetReport, Instance
from ringrift.wire.views import MemberView, StatusView

JOIN_GRACE_S: Final = 900
"""How long a new instance may take to join before it is reported."""


@dataclass(frozen=True, slots=True)
class Match:
    """An instance, and the current member that runs on it."""

    instance: ProviderInstance
    member: MemberView | None


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of the provider checks."""

    matches: tuple[Match, ...]
    findings: tuple[Finding, ...]

    def build_report(self, ttl_s: float) -> FleetReport:
        """Return the report to publish. The price of a stopped instance's disk is unknown."""
        instances = [
            Instance(
                provider=match.instance.provider,
                id=match.instance.id,
                node=None if match.member is None else match.member.id,
                cost_per_hour=(
                    None if match.instance.state == "stopped" else match.instance.cost_per_hour
                ),
            )
            for match in self.matches
            if match.instance.state != "terminated"
        ]
        findings = sorted(self.findings, key=lambda finding: finding.severity != "problem")
        return FleetReport(
            "providers", ttl_s, tuple(instances[:MAX_INSTANCES]), tuple(findings[:MAX_FINDINGS])
        )


def compare(
    listed: Mapping[str, Sequence[ProviderInstance]],
    errors: Mapping[str, str],
    members: Sequence[MemberView] | None,
    *,
    ignore: Sequence[str] = (),
    now: float,
) -> Comparison:
    """Match instances to members, and report the differences.

    Args:
        listed: The complete list of each provider that responded.
        errors: The error of each provider that did not.
        members: The cluster's members, or None if they are unknown.
        ignore: Shell patterns for the names or IDs of unrelated instances.
        now: The time in Unix seconds.
    """
    findings = [
        Finding(
            "provider_unreachable",
            f"Cannot list the instances at {provider}",
            f"The request failed: {error}",
            so="Its instances are not checked.",
        )
        for provider, error in errors.items()
    ]
    current = [m for m in members or () if m.machine and not m.left and not m.revoked]
    instances = [instance for each in listed.values() for instance in each]
    matches = [
        match
        for match in _match_members(instances, current)
        if match.member is not None or not _is_ignored(match.instance, ignore)
    ]
    if members is not None:
        findings += filter(None, (_check_instance(match, now) for match in matches))
        matched = {match.member.id for match in matches if match.member is not None}
        findings += [
            _report_terminated(member, f"{member.provider} no longer lists its instance.")
            for member in current
            if member.provider in listed and member.id not in matched and member.alive is False
        ]
    return Comparison(tuple(matches), tuple(findings))


def find_tailscale_problems(status: StatusView) -> Iterator[Finding]:
    """Return the Tailscale problems that nodes detect themselves, which need no publishing."""
    for problem in status.problems or ():
        is_unreachable = problem.kind == "node_away" and "Tailscale" in problem.because
        if is_unreachable or problem.kind.startswith("tailscale_"):
            yield Finding(
                "tailscale_peer_unreachable" if is_unreachable else problem.kind,
                problem.what,
                problem.because,
                so=problem.so,
                fix=summarize_fix(problem),
                severity=problem.severity,
                node=problem.about if problem.subject == "node" else None,
            )


def _is_ignored(instance: ProviderInstance, patterns: Sequence[str]) -> bool:
    names = filter(None, (instance.id, instance.name))
    return any(fnmatchcase(name, pattern) for name in names for pattern in patterns)


def _match_members(
    instances: Sequence[ProviderInstance], members: Sequence[MemberView]
) -> list[Match]:
    """Pair instances and members one to one, preferring strong evidence and live pairs."""
    candidates = [
        (evidence, instance.state != "running", member.alive is not True, position, member)
        for position, instance in enumerate(instances)
        for member in members
        if (evidence := _rank_evidence(instance, member)) is not None
    ]
    paired: dict[int, MemberView] = {}
    taken: set[str] = set()
    for *_, position, member in sorted(candidates, key=lambda candidate: candidate[:4]):
        if position not in paired and member.id not in taken:
            paired[position] = member
            taken.add(member.id)
    return [Match(instance, paired.get(position)) for position, instance in enumerate(instances)]


def _rank_evidence(instance: ProviderInstance, member: MemberView) -> int | None:
    """Return how weak the evidence is that `member` runs on `instance`, or None without any."""
    if instance.id == member.instance_id:
        return 0
    if (instance.provider, instance.id) == (member.provider, member.provider_instance_id):
        return 1
    if instance.address in {address.rpartition(":")[0] for address in member.addresses}:
        return 2
    if instance.name == member.name and member.provider in (None, instance.provider):
        return 3
    return None


def _check_instance(match: Match, now: float) -> Finding | None:
    instance, member = match.instance, match.member
    title = f"{instance.provider} instance {instance.id}"
    status = f"{instance.provider} reports it as {instance.status}."
    if member is not None and instance.state in ("stopped", "terminated"):
        return _report_terminated(member, status)
    if instance.state == "terminated":
        return None
    if instance.state == "stopped":
        return Finding(
            "instance_stopped",
            f"{title} is stopped",
            status,
            so="Its disk is still billed.",
            fix="Delete it at the provider, or exclude it with --ignore.",
        )
    if instance.state == "unhealthy":
        return Finding(
            "instance_unhealthy",
            f"{title} is unhealthy",
            status,
            so=_describe_cost(instance),
            fix="Restart or replace it at the provider.",
            node=None if member is None else member.id,
        )
    if member is None and not _is_new(instance, now):
        return Finding(
            "instance_not_joined",
            f"{title} is billed but has not joined",
            f"{instance.provider} reports it as {instance.status}, and no member matches it.",
            so=_describe_cost(instance),
            fix="Start a node on it with RINGRIFT_NODE_INSTANCE_ID set to that ID, terminate it, "
            "or exclude it with --ignore.",
        )
    if member is not None and member.alive is False and instance.state == "running":
        return Finding(
            "instance_silent",
            f"{member.name} is unreachable, but {title} is running",
            status,
            so=_describe_cost(instance),
            fix="Check the node's log and network on the instance, or restart it at the provider.",
            severity="problem",
            node=member.id,
        )
    return None


def _is_new(instance: ProviderInstance, now: float) -> bool:
    if instance.created_at is None:
        return instance.state == "starting"
    return now - instance.created_at < JOIN_GRACE_S


def _report_terminated(member: MemberView, cause: str) -> Finding:
    return Finding(
        "instance_terminated",
        f"The instance of {member.name} was stopped or terminated",
        cause,
        so="The node will not return unless the instance is started again.",
        fix="It leaves the cluster automatically."
        if member.ephemeral
        else f"Start the instance, or run `ringrift operator revoke {member.id}`.",
        severity="problem" if member.votes else "warning",
        node=member.id,
    )


def _describe_cost(instance: ProviderInstance) -> str:
    if instance.cost_per_hour is None:
        return "Its price is unknown."
    return f"It costs ${instance.cost_per_hour:.2f} per hour."
