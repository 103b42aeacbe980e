"""Apply commands about members, sessions, tokens and cluster-wide settings.

Each handler takes the tables, a command and its log position, and returns an `Effect`. Invalid
commands produce `Refused`. A failed assertion means that the state itself is corrupt.
"""

from msgspec import UNSET

from ringrift.cluster.state import apply_panels, formats
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import NODE_ROLES, Member, Role, build_departed_refusal
from ringrift.cluster.state.messages import Text
from ringrift.cluster.state.queue import Failure
from ringrift.cluster.state.repair import repair_state
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.titles import fill_cpu_titles
from ringrift.cluster.state.tokens import Token, TokenUse
from ringrift.wire.events import (
    AnyEvent,
    MemberExpired,
    MemberLeft,
    VotersChanged,
)
from ringrift.wire.work_kinds import WORK_KINDS


def no_op(tables: Tables, command: c.NoOp, position: LogPosition) -> Effect:
    return Effect(Done.of("no_op"))


def change_voters(tables: Tables, command: c.ChangeVoters, position: LogPosition) -> Effect:
    if position.voters is None:
        return Effect(Refused.of("voters_missing"))
    if position.index == 1 and command.format is not UNSET:
        tables.parameters.initialize(
            command.format, command.timing or tables.parameters.current.timing
        )
    done = Done.of("voters_changed", voters=", ".join(position.voters))
    return Effect(done, (VotersChanged(voters=", ".join(position.voters)),))


def open_session(tables: Tables, command: c.OpenSession, position: LogPosition) -> Effect:
    row = tables.members.rows.get(command.owner)
    if row is not None and row.revoked is not None:
        return Effect(Refused.of("caller_revoked", member=command.owner))
    effect = tables.sessions.open(position.index, command.owner, command.boot)
    if tables.parameters.current.format >= formats.CHECKED_REPORTS:
        # Refusing the new session instead could lock out a node whose requests were retried.
        tables.sessions.close_surplus(command.owner)
    return effect


def expire_session(tables: Tables, command: c.ExpireSession, position: LogPosition) -> Effect:
    return tables.sessions.expire(command.session, command.last_index)


def join_member(tables: Tables, command: c.JoinMember, position: LogPosition) -> Effect:
    node, boot = command.node, command.boot_record
    state_format = tables.parameters.current.format
    if boot.supports < state_format:
        return Effect(Refused.of("format_unsupported", format=state_format, node=node))
    before = tables.members.rows.get(node)
    effect = tables.members.join(node, command.name, command.key, boot, position.at_ms)
    if isinstance(effect.result, Refused):
        return effect
    if before is not None and before.boot < boot.boot:
        tables.failures.clear(node)
    returned = _requeue_claims(tables, node, boot.boot, f"{node} restarted", position)
    return Effect(effect.result, effect.events + returned)


def _requeue_claims(
    tables: Tables, node: str, before_boot: int | None, reason: Text, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Requeue a node's claims without counting an attempt, optionally only for earlier boots."""
    events: list[AnyEvent] = []
    for item in list(tables.work.claimed_by(node)):
        assert item.claim is not None
        if before_boot is None or item.claim.boot < before_boot:
            failure = Failure(reason, counts=False)
            events += tables.work.release(item, position.at_ms, failure).events
    return tuple(events)


def create_token(tables: Tables, command: c.CreateToken, position: LogPosition) -> Effect:
    if (command.reusable or command.ephemeral) and command.role != "node":
        return Effect(Refused.of("token_role_invalid"))
    row = Token(
        role=command.role,
        member=command.member,
        created_at_ms=position.at_ms,
        lifetime_s=command.lifetime_s,
        uses=0 if command.reusable else UNSET,
        ephemeral=command.ephemeral,
    )
    return tables.tokens.create(command.token, row)


def expire_token(tables: Tables, command: c.ExpireToken, position: LogPosition) -> Effect:
    return tables.tokens.expire(command.token)


def admit_member(tables: Tables, command: c.AdmitMember, position: LogPosition) -> Effect:
    member, key = command.member, command.key
    token = tables.tokens.rows.get(command.token)
    if token is None:
        return Effect(Refused.of("token_invalid"))
    row = tables.members.rows.get(member)
    known = row is not None and row.key == key and row.revoked is None
    if known and (token.reusable or token.used == TokenUse(member, key)):
        return Effect(Done.of("member_admitted", member=member, role=token.role))
    if token.used is not None:
        return Effect(Refused.of("token_used"))
    if token.member not in (None, member):
        return Effect(Refused.of("token_member_mismatch", member=member))
    if row is not None and token.member is None:
        # Otherwise any token holder could take over a member that has no key yet.
        return Effect(Refused.of("member_exists", member=member))
    effect = tables.members.admit(
        member, command.name, token.role, key, ephemeral=token.ephemeral is True
    )
    if not isinstance(effect.result, Refused):
        tables.tokens.use(command.token, member, key)
    return effect


def revoke_member(tables: Tables, command: c.RevokeMember, position: LogPosition) -> Effect:
    member = command.member
    row = tables.members.rows.get(member)
    if row is None:
        return Effect(Refused.of("unknown_member", member=member))
    if row.revoked is not None:
        return Effect(Done.of("member_already_revoked", member=member))
    if member in position.current_voters:
        return Effect(Refused.of("voter_not_revocable", member=member))
    refused = _protect_last_of_role(tables, row)
    if refused is not None:
        return Effect(refused)
    effect = tables.members.revoke(member, position.index)
    tables.sessions.close_all(member)
    tables.passed_checks.discard(member)
    apply_panels.exclude_node(tables, member)
    released = release_all_work(tables, member, f"{member} was revoked", position)
    return Effect(effect.result, (*effect.events, *released))


def leave_cluster(tables: Tables, command: c.LeaveCluster, position: LogPosition) -> Effect:
    node = command.node
    row = tables.members.rows.get(node)
    if row is None or not row.expires or node in position.current_voters:
        return Effect(Refused.of("not_ephemeral", node=node))
    if row.boot != command.boot:
        return Effect(Refused.of("node_restarted_since", node=node, boot=command.boot))
    tables.members.leave(node, position.index)
    tables.passed_checks.discard(node)
    done = Done.of("node_left", node=node)
    event = MemberLeft(member=node) if command.by == node else MemberExpired(member=node)
    return Effect(done, (event, *release_all_work(tables, node, done.text, position)))


def release_all_work(
    tables: Tables, node: str, reason: Text, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Requeue a node's claimed work, cancel its panel tasks, and unpin its other pending work."""
    tables.failures.clear(node)
    returned = _requeue_claims(tables, node, None, reason, position)
    tasks = (item for item in tables.work.pending() if item.target == node and item.panel_task)
    returned += tables.work.cancel_all(tasks, position.at_ms)
    targeted = [item.id for item in tables.work.pending() if item.target == node]
    return (*returned, *(event for item in targeted for event in tables.work.relax(item).events))


def change_role(tables: Tables, command: c.ChangeRole, position: LogPosition) -> Effect:
    member, role = command.member, command.role
    row = tables.members.rows.get(member)
    if row is None or row.revoked is not None:
        return Effect(Refused.of("member_inactive", member=member))
    if row.left is not None:
        return Effect(build_departed_refusal(member))
    if row.role == role:
        return Effect(Done.of("role_unchanged", member=member, role=role))
    if (row.role in NODE_ROLES) != (role in NODE_ROLES):
        return Effect(
            Refused.of("role_change_invalid", member=member, role=row.role, new_role=role)
        )
    refused = _protect_last_of_role(tables, row)
    return Effect(refused) if refused is not None else tables.members.change_role(member, role)


def _protect_last_of_role(tables: Tables, row: Member) -> Refused | None:
    """Return a refusal if the member is the last voter or the last operator."""
    essential: tuple[Role, ...] = ("voter", "operator")
    if row.role in essential and tables.members.count_active(row.role) == 1:
        return Refused.of("last_of_role", member=row.id, role=row.role)
    return None


def set_timing(tables: Tables, command: c.SetTiming, position: LogPosition) -> Effect:
    return tables.parameters.set_timing(command.timing)


def share_settings(tables: Tables, command: c.ShareSettings, position: LogPosition) -> Effect:
    return tables.settings.update(command.values, command.by, position.index, position.at_ms)


def transfer_leadership(
    tables: Tables, command: c.TransferLeadership, position: LogPosition
) -> Effect:
    if len(position.current_voters) < 2:
        return Effect(Refused.of("no_other_voter"))
    if command.to is not None and command.to not in position.current_voters:
        return Effect(
            Refused.of("not_a_voter", node=command.to, voters=", ".join(position.current_voters))
        )
    return tables.parameters.transfer(command.term, command.to)


def raise_format(tables: Tables, command: c.RaiseFormat, position: LogPosition) -> Effect:
    """Upgrade the state format. Raise `FormatError` first if this build does not support it."""
    skipped = set(command.without or ()) - set(position.current_voters)
    outdated = tables.members.find_outdated_nodes(command.format, position.current_voters)
    blocking = [node for node in outdated if node not in skipped]
    if blocking:
        return Effect(Refused.of("nodes_outdated", nodes=", ".join(blocking[:5])))
    if command.format > formats.NEWEST:
        raise formats.FormatError(command.format)
    before = tables.parameters.current.format
    needs_repair = before < formats.CHECKED_REPORTS <= command.format
    raised = tables.parameters.raise_format(command.format)
    if before < formats.STORED_TITLES <= command.format:
        fill_cpu_titles(tables)
    repaired = repair_state(tables, position) if needs_repair else None
    return raised if repaired is None else Effect(repaired.result, raised.events + repaired.events)


def set_node_mode(tables: Tables, command: c.SetNodeMode, position: LogPosition) -> Effect:
    return tables.members.set_mode(command.node, command.mode, command.deadline_s)


def restart_node(tables: Tables, command: c.RestartNode, position: LogPosition) -> Effect:
    return tables.members.request_restart(command.node)


def record_action(tables: Tables, command: c.RecordAction, position: LogPosition) -> Effect:
    return Effect(Done.of("action_recorded", text=command.text))


def reset_circuits(tables: Tables, command: c.ResetCircuits, position: LogPosition) -> Effect:
    for kind in WORK_KINDS:
        # Job breakers are named "kind" or "kind:configuration".
        if command.circuit is UNSET or command.circuit.partition(":")[0] == kind:
            tables.failures.clear(command.node, kind)
    return tables.members.reset_circuits(command.node, command.circuit)


def set_config_mode(tables: Tables, command: c.SetConfigMode, position: LogPosition) -> Effect:
    return tables.configs.set_mode(command.config, command.mode)
