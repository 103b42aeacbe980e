"""Match members to the machines that the local Tailscale client knows. Performs no I/O."""

from collections.abc import Iterator
from typing import NamedTuple

from ringrift.cluster.state.members import Member
from ringrift.node.health.observed import Observation
from ringrift.node.health.scan import Scan
from ringrift.node.membership.tailnet_machine import TailnetMachine, describe_key_renewal
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

MIN_DIRECT_SHARE = 0.3
"""Below this share of direct paths, traffic to members counts as mostly relayed."""
KEY_WARNING_S = 7 * 86_400.0


class Outage(NamedTuple):
    """Tailscale's explanation for an unreachable node, and its fix if Tailscale is the cause."""

    because: str
    fix: tuple[FixStep, ...] = ()


def _find_machine(observed: Observation, row: Member) -> TailnetMachine | None:
    machines = (observed.tailnet.get(address.host) for address in row.reach.addresses)
    return next(filter(None, machines), None)


def _get_key_lifetime_s(observed: Observation, machine: TailnetMachine) -> float | None:
    if machine.expired:
        return 0.0
    expires_at = machine.key_expires_at
    return None if expires_at is None else max(0.0, expires_at - observed.now_ms / 1000)


def explain_outage(observed: Observation, row: Member, name: str) -> Outage | None:
    """Return what Tailscale knows about an unreachable node, or None outside the tailnet."""
    machine = _find_machine(observed, row)
    if machine is None:
        return None
    if _get_key_lifetime_s(observed, machine) == 0:
        return Outage("its Tailscale key has expired", (FixStep(describe_key_renewal(name)),))
    if not machine.online:
        step = FixStep(text=f"Check that {name} is powered on, online and running tailscaled")
        return Outage("it is offline in Tailscale", (step,))
    return Outage("it does not respond, although its machine is online in Tailscale")


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Report node keys that expire soon, and traffic that mostly goes through relays."""
    observed = scan.observed
    if not observed.tailnet:
        return
    paths: list[bool] = []
    for row in scan.state.members.nodes():
        machine = _find_machine(observed, row)
        if machine is None or observed.is_down(row.id):
            continue
        if row.id != observed.me and machine.is_direct is not None:
            paths.append(machine.is_direct)
        lifetime_s = _get_key_lifetime_s(observed, machine)
        if lifetime_s is not None and lifetime_s < KEY_WARNING_S and not row.expires:
            name = scan.names[row.id]
            because = f"it expires in {lifetime_s / 3600:.0f} h" if lifetime_s else "it has expired"
            fix = [FixStep(describe_key_renewal(name))]
            yield kinds.TAILSCALE_KEY_EXPIRING.build(because, row.id, name, fix=fix)
    if sum(paths) < MIN_DIRECT_SHARE * len(paths):
        because = f"{sum(paths)} of {len(paths)} active paths to other members are direct"
        yield kinds.TAILSCALE_RELAYED.build(because, observed.me, scan.names.get(observed.me, ""))
