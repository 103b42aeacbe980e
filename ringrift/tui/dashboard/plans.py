"""Turn an action on selected objects into requests, and describe their impact."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from ringrift.base.format import MAX_LISTED_NAMES, join_names, plural
from ringrift.base.quorum import count_quorum
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.setting_values import format_value
from ringrift.tui.dashboard.state import ClusterData
from ringrift.wire import actions as api
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.impact import action_warnings, find_obstacle, find_revocation_obstacle
from ringrift.wire.views import FEEDBACK_SETTING, ModelView, SettingView, StatusView


class NotApplicableError(Exception):
    """An action cannot be applied to the selected objects. The message explains why."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The requests for an action, and the text of its confirmation.

    Attributes:
        requests: The requests, in order.
        question: The question to confirm.
        impact: What will happen.
        typed_answer: Text that the user must type to confirm an irreversible action.
    """

    requests: Sequence[api.ActionRequest]
    question: str
    impact: str
    typed_answer: str = ""


def require_possible(status: StatusView, requests: Iterable[api.ActionRequest]) -> None:
    """Raise `NotApplicableError` if one of the requests cannot succeed now."""
    for request in requests:
        if obstacle := find_obstacle(status, request):
            raise NotApplicableError(obstacle)


def list_warnings(status: StatusView, requests: Iterable[api.ActionRequest]) -> list[str]:
    """Return the warnings for a sequence of requests, each given the effect of those before it."""
    warnings: dict[str, str] = {}
    for request in requests:
        for warning in action_warnings(status, request):
            warnings.setdefault(warning.code, warning.message)
        status = _predict_status(status, request)
    return list(warnings.values())


def _predict_status(status: StatusView, request: api.ActionRequest) -> StatusView:
    match request:
        case api.SetNodeMode(node=target, mode=mode):
            nodes = [replace(n, mode=mode) if n.id == target else n for n in status.nodes]
        case api.RestartNode(node=target):
            nodes = [replace(n, restarting=True) if n.id == target else n for n in status.nodes]
        case api.ChangeRole(member=target, role="node"):
            return replace(status, voters=tuple(v for v in status.voters if v != target))
        case api.RevokeMember(member=target):
            nodes = [node for node in status.nodes if node.id != target]
        case _:
            return status
    return replace(status, nodes=tuple(nodes))


def _name_members(data: ClusterData, members: Sequence[str]) -> str:
    return join_names([data.get_name(member) for member in members])


def _describe_running_jobs(data: ClusterData, nodes: Sequence[str]) -> str:
    jobs = sum(data.nodes[node].items for node in nodes if data.nodes[node].alive is not False)
    impact = f"{plural(jobs, 'running job')} will save partial results and stop."
    return impact if jobs else "No running jobs are affected."


def _require_one(keys: Sequence[str], noun: str) -> str:
    if len(keys) > 1:
        raise NotApplicableError(f"Select one {noun}; {len(keys)} are marked.")
    return keys[0]


def plan_drain(data: ClusterData, nodes: Sequence[str]) -> Plan:
    return Plan(
        [api.SetNodeMode(node=node, mode="draining") for node in nodes],
        f"Drain {_name_members(data, nodes)}?",
        f"{_describe_running_jobs(data, nodes)} No work is claimed until you undrain.",
    )


def plan_undrain(data: ClusterData, nodes: Sequence[str]) -> Plan:
    pending = data.status.work_counts.get("pending", 0)
    return Plan(
        [api.SetNodeMode(node=node, mode="active") for node in nodes],
        f"Undrain {_name_members(data, nodes)}?",
        f"Claiming resumes, with {plural(pending, 'pending item')} in the queue.",
    )


def plan_restart(data: ClusterData, nodes: Sequence[str]) -> Plan:
    status = data.status
    impact = [_describe_running_jobs(data, nodes)]
    if len(nodes) > 1:
        impact.append("The nodes restart at the same time.")
    if status.leader_id in nodes and len(status.voters) > 1:
        impact.append("Restarting the leader causes an election.")
    if status.node_id in nodes:
        impact.append("The dashboard will reconnect.")
    # The remaining requests would fail once the attached node or the leader has stopped.
    ordered = sorted(nodes, key=lambda node: (node == status.node_id, node == status.leader_id))
    return Plan(
        [api.RestartNode(node=node) for node in ordered],
        f"Restart {_name_members(data, nodes)}?",
        " ".join(impact),
    )


def plan_election(data: ClusterData, nodes: Sequence[str]) -> Plan:
    status = data.status
    candidates = [node for node in nodes if node in status.voters and node != status.leader_id]
    successor = _require_one(candidates, "voter") if candidates else None
    name = "any eligible voter" if successor is None else data.get_name(successor)
    return Plan(
        [api.TransferLeadership(to=successor)],
        f"Force an election and transfer leadership to {name}?",
        f"{data.get_name(status.leader_id)} steps down. Commits pause briefly; jobs keep running.",
    )


def plan_add_voter(data: ClusterData, members: Sequence[str]) -> Plan:
    voters = len(data.status.voters) + len(members)
    return Plan(
        [api.ChangeRole(member=member, role="voter") for member in members],
        f"Give {_name_members(data, members)} the voter role?",
        f"The change needs a restart, which is automatic. With {plural(voters, 'voter')}, "
        f"quorum is {count_quorum(voters)}.",
    )


def plan_admission(role: Literal["node", "voter"], data: ClusterData, codes: Sequence[str]) -> Plan:
    request = data.join_requests[_require_one(codes, "join request")]
    impact = f"Continue only if `ringrift join` on that machine shows the code {request.code}."
    if role == "voter":
        voters = len(data.status.voters) + 1
        impact += f" With {plural(voters, 'voter')}, quorum is {count_quorum(voters)}."
    noun = "voter" if role == "voter" else "worker"
    return Plan(
        [api.ApproveJoin(code=request.code, role=role)],
        f"Admit {request.name} ({request.address}) as a {noun}?",
        impact,
    )


def plan_denial(data: ClusterData, codes: Sequence[str]) -> Plan:
    names = [f"{data.join_requests[code].name} ({code})" for code in codes]
    return Plan(
        [api.DenyJoin(code=code) for code in codes],
        f"Deny the join request of {join_names(names)}?",
        "A denied machine can ask again.",
    )


def plan_remove_voter(data: ClusterData, members: Sequence[str]) -> Plan:
    voters = len(set(data.status.voters) - set(members))
    return Plan(
        [api.ChangeRole(member=member, role="node") for member in members],
        f"Remove the voter role from {_name_members(data, members)}?",
        f"A non-voter restarts and keeps running jobs. With {plural(voters, 'voter')}, "
        f"quorum is {count_quorum(voters)}.",
    )


def plan_revoke(data: ClusterData, members: Sequence[str]) -> Plan:
    for member in members:
        if obstacle := find_revocation_obstacle(data.status, member):
            raise NotApplicableError(obstacle)
    losses = [loss for m in data.status.members if m.id in members for loss in m.warnings]
    return Plan(
        [api.RevokeMember(member=member) for member in members],
        f"Permanently revoke {_name_members(data, members)}?",
        " ".join(["A revoked member's key is rejected and its work is requeued.", *losses]),
        data.get_name(members[0]) if len(members) == 1 else f"{len(members)} members",
    )


def plan_release(data: ClusterData, nodes: Sequence[str]) -> Plan:
    return Plan(
        [api.ReleaseNode(node=node) for node in nodes],
        f"Release {_name_members(data, nodes)} from quarantine?",
        "A released node gets work again, and its failed audits are forgotten.",
    )


def plan_circuit_reset(data: ClusterData, circuits: Sequence[str]) -> Plan:
    """Reset breakers given as `NODE/BREAKER`, or all breakers of a node given as `NODE`."""
    targets = [circuit.partition("/") for circuit in circuits]
    names = [
        f"{f'circuit breaker {name!r}' if name else 'all circuit breakers'} "
        f"on {data.get_name(node)}"
        for node, _, name in targets
    ]
    return Plan(
        [api.ResetCircuits(node=node, circuit=name or None) for node, _, name in targets],
        f"Reset {join_names(names)}?",
        "Suspended operations are retried immediately. Running jobs are not affected.",
    )


def plan_reset_everywhere(data: ClusterData, _: Sequence[str]) -> Plan:
    nodes = [node.id for node in data.status.nodes]
    return Plan(
        [api.ResetCircuits(node=node) for node in nodes],
        f"Reset all circuit breakers on {plural(len(nodes), 'node')}?",
        "Suspended operations are retried immediately. Running jobs are not affected.",
    )


def plan_pause(data: ClusterData, configs: Sequence[str]) -> Plan:
    active = {config.name for config in data.status.configs if config.mode == "active"}
    idle = "" if active - set(configs) else " No active configuration will remain."
    return Plan(
        [api.SetConfigMode(config=config, mode="paused") for config in configs],
        f"Pause {join_names(configs)}?",
        f"Running jobs finish, and no new work starts.{idle}",
    )


def plan_resume(_: ClusterData, configs: Sequence[str]) -> Plan:
    return Plan(
        [api.SetConfigMode(config=config, mode="active") for config in configs],
        f"Resume {join_names(configs)}?",
        "Self-play, training and evaluation are scheduled again.",
    )


def plan_training(_: ClusterData, configs: Sequence[str]) -> Plan:
    return Plan(
        [api.AddTraining(config=config) for config in configs],
        f"Train {join_names(configs)} now?",
        "A training job is queued even if there are few new samples.",
    )


def plan_cancel(data: ClusterData, items: Sequence[str]) -> Plan:
    running = sum(data.work[item].state == "claimed" for item in items)
    stopped = f"{plural(running, 'running job')} will be stopped. " if running else ""
    return Plan(
        [api.CancelWork(item=int(item)) for item in items],
        f"Cancel {_name_items(data, items)}?",
        f"{stopped}The scheduler may queue replacements; pause the configuration to prevent that.",
    )


def plan_retry(data: ClusterData, items: Sequence[str]) -> Plan:
    return Plan(
        [api.RetryWork(item=int(item)) for item in items],
        f"Retry {_name_items(data, items)}?",
        "Each item is queued again with a new ID.",
    )


def _name_items(data: ClusterData, items: Sequence[str]) -> str:
    if len(items) > 1:
        return f"{len(items):,} work items ({join_names([f'#{item}' for item in items])})"
    item = data.work[items[0]]
    return f"{item.kind} #{item.id} for {item.config}"


def plan_fix(data: ClusterData, keys: Sequence[str]) -> Plan:
    problems = [data.problems[key] for key in keys]
    remedies = list(dict.fromkeys(p.remedy for p in problems if p.remedy is not None))
    match remedies:
        case [api.RetryWork(item=item)] if str(item) in data.work:
            return plan_retry(data, [str(item)])
        case [api.SetNodeMode(node=node, mode="active")]:
            return plan_undrain(data, [node])
        case _:
            return Plan(
                remedies,
                f"Apply the suggested fix for {join_names([repr(p.what) for p in problems])}?",
                " ".join(summarize_fix(problem) for problem in problems[:MAX_LISTED_NAMES]),
            )


def plan_evaluation(data: ClusterData, hashes: Sequence[str]) -> Plan:
    models = data.models
    pairs = [(models.by_hash[sha], _choose_opponent(data, models.by_hash[sha])) for sha in hashes]
    return Plan(
        [api.AddEvaluation(config=m.config, model=m.sha256, opponent=o.sha256) for m, o in pairs],
        f"Evaluate {join_names([models.describe(sha) for sha in hashes])}?",
        f"A match is queued against {join_names([models.describe(o.sha256) for _, o in pairs])}.",
    )


def _choose_opponent(data: ClusterData, model: ModelView) -> ModelView:
    """Choose the champion or else the newest evaluated model, preferring a new opponent."""
    met = {match.opponent for match in model.matches}
    others = [
        other
        for other in data.models.by_config[model.config]
        if other.verdict is not None and other.sha256 != model.sha256
    ]
    opponents = [
        other
        for other in others
        if other.sha256 not in met and all(it.opponent != model.sha256 for it in other.matches)
    ] or others
    if not opponents:
        raise NotApplicableError(
            f"{data.models.describe(model.sha256).capitalize()} has no other model to play. "
            "Use `ringrift work add` to choose an opponent."
        )
    return max(opponents, key=lambda other: (other.status == "champion", other.generation))


def plan_promotion(data: ClusterData, hashes: Sequence[str]) -> Plan:
    model = data.models.by_hash[_require_one(hashes, "model")]
    champion = data.configs[model.config].champion
    replaced = "" if champion is None else f"It replaces {data.models.describe(champion)}. "
    return Plan(
        [api.SetChampion(config=model.config, model=model.sha256)],
        f"Promote {data.models.describe(model.sha256)} of {model.config} without a test?",
        f"{replaced}Self-play and training continue from it.",
    )


def plan_rollback(data: ClusterData, configs: Sequence[str]) -> Plan:
    config, describe = data.configs[_require_one(configs, "configuration")], data.models.describe
    restored = "There is no earlier champion to restore."
    if config.champion_before is not None:
        restored = f"Self-play and training continue from {describe(config.champion_before)}."
    return Plan(
        [api.SetChampion(config=config.name)],
        f"Roll back the promotion of {describe(config.champion)} in {config.name}?",
        f"This rejects the champion and every model trained from it. {restored}",
    )


def plan_cpu_promotion(data: ClusterData, hashes: Sequence[str]) -> Plan:
    model = data.models.by_hash[_require_one(hashes, "model")]
    describe = data.models.describe
    return Plan(
        [api.SetChampion(config=model.config, model=model.sha256, title="cpu-champion")],
        f"Make {describe(model.sha256)} the CPU champion of {model.config} without a test?",
        f"It replaces {describe(data.configs[model.config].cpu_champion)}. The champion stays.",
    )


def plan_cpu_rollback(data: ClusterData, configs: Sequence[str]) -> Plan:
    config = data.configs[_require_one(configs, "configuration")]
    if config.cpu_champion_before is None:
        raise NotApplicableError(f"{config.name} has no earlier CPU champion. Promote a model.")
    describe = data.models.describe
    return Plan(
        [api.SetChampion(config=config.name, title="cpu-champion")],
        f"Roll back the CPU champion of {config.name}, {describe(config.cpu_champion)}?",
        "This rejects it and every model trained from it, and restores "
        f"{describe(config.cpu_champion_before)}. The champion stays.",
    )


def plan_feedback_toggle(data: ClusterData, loops: Sequence[str]) -> Plan:
    enabled = {view.name for view in data.status.feedback or () if view.on}
    changes = [f"{'disable' if loop in enabled else 'enable'} {loop} feedback" for loop in loops]
    values = [(FEEDBACK_SETTING.format(n), "false" if n in enabled else "true") for n in loops]
    return Plan(
        [api.ShareSettings(values=tuple(values))],
        f"{join_names(changes).capitalize()}?",
        "The change applies to all game configurations. Running jobs are not affected.",
    )


def find_setting(data: ClusterData, name: str) -> SettingView | None:
    """Return the cluster setting with a stored name, if the settings have been received."""
    view = data.get(queries.SETTINGS)
    return next((s for s in (view.settings if view else ()) if s.name == name), None)


def plan_setting_undo(data: ClusterData, names: Sequence[str]) -> Plan:
    settings = [setting for name in names if (setting := find_setting(data, name))]
    changes = [
        f"{s.name} changes from {format_value(s.value)} to {format_value(s.before)}"
        for s in settings
    ]
    values = tuple((s.name, s.undo_value) for s in settings if s.undo_value is not None)
    return Plan(
        [api.ShareSettings(values=values)],
        f"Undo the last change to {plural(len(settings), 'setting')}?",
        f"{join_names(changes)}, for the whole cluster.",
    )
