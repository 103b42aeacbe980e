"""`ringrift health` and `ringrift circuits`: cluster health and circuit breakers.

ringrift health --explain
ringrift circuits
ringrift circuits gpu-3
ringrift circuits reset gpu-3
"""

from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, NodeName, flag
from ringrift.cli.shared.output import print_json
from ringrift.cli.shared.submit import resolve_node_id, select_node, submit_all
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.cluster.circuits import scoped_circuit_name
from ringrift.node.health.codes import BACKUP_CIRCUIT, is_peer_circuit
from ringrift.present import text
from ringrift.present.nodes import build_display_names
from ringrift.present.problems import (
    find_unsettled_reason,
    format_problem,
    format_retry,
    format_tier,
)
from ringrift.present.status_summary import format_summary
from ringrift.wire.actions import ResetCircuits
from ringrift.wire.views import CircuitView, HealthView, StatusView
from ringrift.wire.work_kinds import WORK_KINDS

if TYPE_CHECKING:
    from ringrift.client import Client

UNSUPPORTED_MESSAGE = "This node's version does not support this command. Upgrade it"


def health(
    *,
    explain: Annotated[bool, flag("Show the components of each score.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show cluster health, problems and suggested fixes.

    Exits 1 if there is a problem, there is no leader or health is not known yet. Warnings exit 0.
    """
    with open_client(target) as client:
        status = client.status()
    if status.health is None or status.problems is None:
        raise UserError(UNSUPPORTED_MESSAGE, exit_code=1)
    condition = find_unsettled_reason(status)
    if as_json:
        scores = {"health": status.health, "resilience": status.resilience}
        print_json({**scores, "problems": status.problems, "readiness": status.readiness})
    else:
        # The score drops immediately, but a problem is reported only after its grace period.
        is_unexplained = status.health.level not in (None, "HEALTHY") and not status.problems
        print(format_summary(status))
        if explain or is_unexplained or status.health.is_capped:
            _print_score("cluster", status.health, with_components=explain or is_unexplained)
        if explain and status.resilience is not None:
            _print_score("this node", status.resilience, with_components=True)
        if condition not in ("", "unknown"):
            print(f"this node is not ready: {condition}")
        if restarting := [node.name for node in status.nodes if node.restarting]:
            print(f"restarting as planned: {', '.join(restarting)}")
        for problem in status.problems:
            print("\n" + "\n".join(format_problem(problem)))
    has_problem = any(problem.severity == "problem" for problem in status.problems)
    raise SystemExit(1 if has_problem or condition else 0)


def _print_score(label: str, score: HealthView, *, with_components: bool) -> None:
    print(f"{label}: {format_health_score(score)}")
    if with_components:
        for part in score.parts:
            points = "  ?" if part.value is None else f"{100 * part.weight * part.value:3.0f}"
            print(f"  {part.name:<12}{points} of {100 * part.weight:.0f}  {part.reason}")


def format_health_score(health: HealthView) -> str:
    """Format a health score out of 100, followed by its health level."""
    if health.score is None or health.level is None:
        return "not known yet"
    cap = " (capped by a problem)" if health.is_capped else ""
    return f"{text.health(health)} of 100{cap}: {health.level.lower()}"


circuits = App(name="circuits", help="List or reset any node's circuit breakers.")


@circuits.default
def show(node: NodeName = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """List any node's open circuit breakers, with their retry times and escalation tiers."""
    with open_client(target) as client:
        status = client.status()
        node_id = status.node_id if node is None else resolve_node_id(status, node)
        breakers = _fetch_circuits(client, status, node_id)
    if as_json:
        print_json(breakers)
        return
    failing = [circuit for circuit in breakers if circuit.state != "closed"]
    for circuit in failing:
        retry = format_retry(circuit)
        failed = "once" if circuit.failures == 1 else f"{circuit.failures} times"
        tier = "" if circuit.tier is None else f", tier {format_tier(circuit)}"
        print(f"{circuit.name}: {circuit.state}, failed {failed}, retry {retry}{tier}")
        print(f"  {circuit.reason}")
    name = build_display_names(status).get(node_id, node_id)
    print(f"{len(failing)} open, {len(breakers) - len(failing)} closed on {name}")


def _fetch_circuits(client: Client, status: StatusView, node_id: str) -> tuple[CircuitView, ...]:
    """Return all circuit breakers of a node, or exit with code 1 if they are unknown."""
    if node_id == status.node_id:
        return status.circuits or ()
    detail = client.node(node_id)
    if detail.circuits is None:
        raise UserError(
            f"Cannot list the circuit breakers of {detail.node.name}: {detail.error}", exit_code=1
        )
    return detail.circuits


@circuits.command
def reset(
    node: NodeName = None,
    /,
    *,
    only: Annotated[
        str | None,
        Parameter(
            help="Reset only this circuit breaker, such as backup or training:hex8_2p. A kind of "
            "work, such as training, includes all of its configurations."
        ),
    ] = None,
    everywhere: Annotated[bool, flag("Reset circuit breakers on every node.", "--all")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Reset a node's circuit breakers so that it retries immediately."""

    if node is not None and everywhere:
        raise UserError("Specify either a node or --all, not both.")
    with open_client(target) as client:
        status = client.status()
        if only is not None:
            _check_circuit_name(status, only)
        nodes = (
            [each.id for each in status.nodes]
            if everywhere
            else [select_node(client, status, target, node)]
        )
        requests = (ResetCircuits(node=each, circuit=only) for each in nodes)
        submit_all(client, requests, as_json=as_json)


def _check_circuit_name(status: StatusView, name: str) -> None:
    """Exit with code 2 unless a node of this cluster can have a circuit breaker named `name`."""
    known = {*WORK_KINDS, BACKUP_CIRCUIT, *(circuit.name for circuit in status.circuits or ())}
    known.update(circuit.name for each in status.nodes for circuit in each.circuits or ())
    scoped = {
        scoped_circuit_name(kind, config.name) for kind in WORK_KINDS for config in status.configs
    }
    # Another node may have peers that this node does not know about.
    if name not in known | scoped and not is_peer_circuit(name):
        example = f", or a kind of work and a configuration, as in {max(scoped)}" if scoped else ""
        available = ", ".join(sorted(known))
        raise UserError(f"Unknown circuit breaker {name!r}. Available: {available}{example}")
