"""The actions that change the cluster. Keys, the footer, help and the palette use this table."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from ringrift.tui.dashboard import plans
from ringrift.tui.dashboard.plans import Plan
from ringrift.tui.dashboard.state import ClusterData

Condition = Callable[[ClusterData, str], bool]


@dataclass(frozen=True, slots=True)
class Action:
    """An action on one or more objects.

    Attributes:
        command: The name in the command palette.
        key: The key on the pages that offer the action.
        label: The footer text.
        description: The help text.
        subject: The kind of object that it applies to, or an empty string for the whole cluster.
        applies: Whether it can be applied to an object.
        plan: Builds the requests. None if the action opens the setting editor instead.
        dangerous: Whether it interrupts work or is hard to reverse.
        optional_subject: Whether it is also available without an applicable object.
    """

    command: str
    key: str
    label: str
    description: str
    subject: str
    applies: Condition
    plan: Callable[[ClusterData, Sequence[str]], Plan] | None
    dangerous: bool = False
    optional_subject: bool = False


def _is_node(data: ClusterData, node: str) -> bool:
    return node in data.nodes


def _has_node_mode(*modes: str) -> Condition:
    return lambda data, node: node in data.nodes and data.nodes[node].mode in modes


def _is_follower(data: ClusterData, node: str) -> bool:
    return node in data.status.voters and node != data.status.leader_id


def _has_role(*roles: str) -> Condition:
    return lambda data, member: any(
        m.id == member and m.role in roles and not (m.revoked or m.left)
        for m in data.status.members
    )


def _awaits_approval(data: ClusterData, code: str) -> bool:
    return code in data.join_requests and data.join_requests[code].role is None


def _has_config_mode(mode: str) -> Condition:
    return lambda data, config: config in data.configs and data.configs[config].mode == mode


def _has_champion(data: ClusterData, config: str) -> bool:
    return config in data.configs and data.configs[config].champion is not None


def _has_work_state(*states: str) -> Condition:
    return lambda data, item: item in data.work and data.work[item].state in states


def _has_remedy(data: ClusterData, key: str) -> bool:
    return key in data.problems and data.problems[key].remedy is not None


def _has_verdict(data: ClusterData, sha256: str) -> bool:
    model = data.models.by_hash.get(sha256)
    return model is not None and model.verdict is not None


def _is_promotable(data: ClusterData, sha256: str) -> bool:
    model = data.models.by_hash.get(sha256)
    return model is not None and model.config in data.configs and model.status != "champion"


def _has_cpu_title(data: ClusterData, name: str) -> bool:
    config = data.configs.get(name)
    if config is None:
        return False
    # A fast GPU model can hold both titles, and still be rolled back for only one.
    return config.cpu_champion not in (None, config.champion) or bool(config.cpu_champion_before)


def _can_take_cpu_title(data: ClusterData, sha256: str) -> bool:
    if not _is_promotable(data, sha256):
        return False
    model = data.models.by_hash[sha256]
    return _has_cpu_title(data, model.config) and not model.cpu_champion


def _was_changed(data: ClusterData, name: str) -> bool:
    setting = plans.find_setting(data, name)
    return setting is not None and setting.before is not None


ACTIONS: Final = (
    Action(
        "fix",
        "a",
        "fix",
        "Apply the suggested fix for a problem.",
        "problem",
        _has_remedy,
        plans.plan_fix,
    ),
    Action(
        "drain",
        "d",
        "drain",
        "Stop a node's jobs and prevent it from claiming work.",
        "node",
        _has_node_mode("active"),
        plans.plan_drain,
        dangerous=True,
    ),
    Action(
        "undrain",
        "u",
        "undrain",
        "Allow a drained node to claim work again.",
        "node",
        _has_node_mode("draining", "drained"),
        plans.plan_undrain,
    ),
    Action(
        "restart",
        "r",
        "restart",
        "Restart a node gracefully.",
        "node",
        _is_node,
        plans.plan_restart,
        dangerous=True,
    ),
    Action(
        "elect",
        "e",
        "elect",
        "Force an election, won by the selected voter or by any voter.",
        "voter",
        _is_follower,
        plans.plan_election,
        dangerous=True,
        optional_subject=True,
    ),
    Action(
        "reset",
        "o",
        "reset breaker",
        "Reset a circuit breaker, or all of a node's circuit breakers.",
        "circuit",
        lambda data, circuit: circuit.partition("/")[0] in data.nodes,
        plans.plan_circuit_reset,
    ),
    Action(
        "reset-all",
        "O",
        "reset all",
        "Reset the circuit breakers of every node.",
        "",
        _is_node,
        plans.plan_reset_everywhere,
        optional_subject=True,
    ),
    Action(
        "admit",
        "w",
        "admit worker",
        "Admit a machine that asks to join, as a worker.",
        "request",
        _awaits_approval,
        partial(plans.plan_admission, "node"),
    ),
    Action(
        "admit-voter",
        "W",
        "admit voter",
        "Admit a machine that asks to join, as a voter.",
        "request",
        _awaits_approval,
        partial(plans.plan_admission, "voter"),
    ),
    Action(
        "deny",
        "X",
        "deny",
        "Deny a machine's request to join.",
        "request",
        lambda data, code: code in data.join_requests,
        plans.plan_denial,
    ),
    Action(
        "voter",
        "v",
        "add voter",
        "Give a node the voter role.",
        "member",
        _has_role("node"),
        plans.plan_add_voter,
    ),
    Action(
        "non-voter",
        "n",
        "remove voter",
        "Remove the voter role from a node.",
        "member",
        _has_role("voter"),
        plans.plan_remove_voter,
        dangerous=True,
    ),
    Action(
        "revoke",
        "R",
        "revoke",
        "Permanently revoke a member that is not a voter.",
        "member",
        _has_role("node", "operator", "viewer"),
        plans.plan_revoke,
        dangerous=True,
    ),
    Action(
        "release",
        "U",
        "release",
        "Release a node from quarantine.",
        "node",
        lambda data, node: node in data.nodes and data.nodes[node].quarantined,
        plans.plan_release,
        dangerous=True,
    ),
    Action(
        "cancel",
        "x",
        "cancel",
        "Cancel a pending or running work item.",
        "work",
        _has_work_state("pending", "claimed"),
        plans.plan_cancel,
        dangerous=True,
    ),
    Action(
        "retry",
        "t",
        "retry",
        "Queue a failed or cancelled work item again.",
        "work",
        _has_work_state("failed", "cancelled"),
        plans.plan_retry,
    ),
    Action(
        "pause",
        "p",
        "pause",
        "Stop queueing work for a game configuration.",
        "config",
        _has_config_mode("active"),
        plans.plan_pause,
        dangerous=True,
    ),
    Action(
        "resume",
        "c",
        "resume",
        "Resume a paused game configuration.",
        "config",
        _has_config_mode("paused"),
        plans.plan_resume,
    ),
    Action(
        "train",
        "T",
        "train now",
        "Queue a training job for a game configuration.",
        "config",
        _has_config_mode("active"),
        plans.plan_training,
    ),
    Action(
        "toggle",
        "o",
        "enable/disable",
        "Enable or disable a feedback loop.",
        "feedback",
        lambda data, loop: any(view.name == loop for view in data.status.feedback or ()),
        plans.plan_feedback_toggle,
    ),
    Action(
        "evaluate",
        "V",
        "evaluate",
        "Queue a match against a model that this model has not played.",
        "model",
        _has_verdict,
        plans.plan_evaluation,
    ),
    Action(
        "promote",
        "P",
        "promote",
        "Promote a model without evaluating it.",
        "model",
        _is_promotable,
        plans.plan_promotion,
        dangerous=True,
    ),
    Action(
        "rollback",
        "B",
        "roll back",
        "Undo a game configuration's latest promotion.",
        "config",
        _has_champion,
        plans.plan_rollback,
        dangerous=True,
    ),
    Action(
        "promote-cpu",
        "C",
        "promote CPU",
        "Make a model the CPU champion without evaluating it.",
        "model",
        _can_take_cpu_title,
        plans.plan_cpu_promotion,
        dangerous=True,
    ),
    Action(
        "rollback-cpu",
        "b",
        "roll back CPU",
        "Restore a game configuration's previous CPU champion.",
        "config",
        _has_cpu_title,
        plans.plan_cpu_rollback,
        dangerous=True,
    ),
    Action(
        "set",
        "e",
        "edit",
        "Change a cluster setting.",
        "setting",
        lambda data, name: plans.find_setting(data, name) is not None,
        None,
    ),
    Action(
        "undo",
        "u",
        "undo",
        "Restore a setting's previous value.",
        "setting",
        _was_changed,
        plans.plan_setting_undo,
    ),
)
ACTIONS_BY_COMMAND: Final = {action.command: action for action in ACTIONS}
GLOBAL_ACTIONS: Final = ("admit", "admit-voter", "deny", "fix")
"""The commands of the actions that every page offers."""


VOTER_ONLY: Final = frozenset(
    {
        "admit",
        "admit-voter",
        "elect",
        "voter",
        "non-voter",
        "revoke",
        "release",
        "toggle",
        "promote",
        "rollback",
        "promote-cpu",
        "rollback-cpu",
        "set",
        "undo",
    }
)
"""The commands of the actions that a non-voter refuses to forward."""


def explain_unavailable(action: Action, data: ClusterData) -> str:
    """Return why an action cannot be submitted on this connection, or an empty string."""
    if data.failed_over and data.access.role in ("node", "voter"):
        return (
            f"the local node is not responding, and its certificate is read-only on "
            f"{data.status.name}. Start the local node, or run `ringrift tui` on {data.status.name}"
        )
    if not data.access.actions:
        return "this dashboard is read-only"
    if data.disconnected:
        return "no node is reachable"
    if action.command in VOTER_ONLY and data.status.node_id not in data.status.voters:
        return "attach the dashboard to a voter"
    if action.command == "elect" and len(data.status.voters) < 2:
        return "an election needs at least two voters"
    return ""


def is_applicable(action: Action, data: ClusterData, subjects: Sequence[str]) -> bool:
    """Return whether an action applies to at least one of `subjects`, or needs none."""
    return action.optional_subject or any(action.applies(data, key) for key in subjects)
