"""Convert operator actions to Raft commands and format their results.

`COMMAND_TYPES` lists the actions that map directly to one command. `ActionHandler` builds the
commands for the other actions from the cluster state.
"""

from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from ringrift import builtin
from ringrift.base.clock import Clock
from ringrift.base.format import plural
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.state import commands
from ringrift.cluster.state.commands import AddWork, Command, CommandError
from ringrift.cluster.state.results import Done, Queued, Refused, format_result_message
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION
from ringrift.cluster.state.work import EvaluationWork, payload_kind
from ringrift.node.api.cpu_title import build_cpu_title_change, describe_title_changes, find_holders
from ringrift.node.api.game_selection import build_drop_commands, describe_selection, select_shards
from ringrift.node.api.join_requests import SendQuery, query_join_request
from ringrift.node.api.manual_transfer import build_manual_transfer
from ringrift.node.api.manual_work import build_manual_work
from ringrift.node.api.references import (
    read_builtin_model,
    resolve_config,
    resolve_member,
    resolve_model,
    resolve_prefix,
)
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.node.net.pairing import DENY_TOPIC, LOOKUP_TOPIC
from ringrift.node.raft.proposer import SessionLostError
from ringrift.node.raft.replica import CommitResult, ReplicaError
from ringrift.settings.schema import Settings
from ringrift.train.base.header import read_lookahead_version
from ringrift.wire import actions
from ringrift.wire.actions import (
    ActionReply,
    ActionRequest,
    AddEvaluation,
    AddSelfplay,
    AddTraining,
    ApproveJoin,
    CreateToken,
    DenyJoin,
    DropGames,
    ImportGames,
    ImportNetwork,
    ResetCircuits,
    RevokeToken,
    SetChampion,
    ShareSettings,
    TransferLeadership,
    TransferModel,
)
from ringrift.wire.http.requests import RequestError
from ringrift.wire.pairing import REQUEST_LIFETIME_S
from ringrift.wire.setting_names import rename_settings
from ringrift.wire.setting_text import describe_changes
from ringrift.wire.token_views import TOKEN_ID_LENGTH

Import = ImportGames | ImportNetwork
ACTION_TIMEOUT_S = 4.0
"""The time to wait for a commit. It is shorter than the client's 5 s timeout."""
POLL_INTERVAL_S = 0.05
"""The polling interval while waiting for a new leader or state format."""
FETCH_TIMEOUT_S = 2.0
FORMAT_TIMEOUT_S = 2.0
OUTCOME_UNKNOWN = (
    "Timed out waiting for the leader: outcome unknown. The request may still be applied, so check "
    "`ringrift audit` before retrying"
)
NO_LEADER = (
    "The cluster has no leader, so the request was not submitted. A majority of the voters must be "
    "reachable; see `ringrift health`"
)
UPGRADE_UNFINISHED = (
    "The cluster's state format is too old for this action. Finish the upgrade first; "
    "`ringrift health` names the nodes that it waits for"
)
STANDALONE = (
    "This node is standalone, so other machines cannot join it. Run `ringrift init` on its "
    "machine; its games and models are kept"
)

COMMAND_TYPES: dict[type[ActionRequest], Callable[..., Command]] = {
    actions.CancelWork: commands.CancelWork,
    actions.ChangeRole: commands.ChangeRole,
    actions.CreateToken: commands.CreateToken,
    actions.ImportGames: commands.ImportGames,
    actions.ImportNetwork: commands.ImportNetwork,
    actions.RecordAction: commands.RecordAction,
    actions.ReleaseNode: commands.ReleaseNode,
    actions.ResetCircuits: commands.ResetCircuits,
    actions.RestartNode: commands.RestartNode,
    actions.RetryWork: commands.RetryWork,
    actions.RevokeMember: commands.RevokeMember,
    actions.SetConfigMode: commands.SetConfigMode,
    actions.SetNodeMode: commands.SetNodeMode,
    actions.SetTiming: commands.SetTiming,
    actions.TransferLeadership: commands.TransferLeadership,
}
"""The command for each action whose fields are copied by name."""

UPGRADE_ACTIONS = (
    actions.ChangeRole,
    actions.RestartNode,
    actions.RevokeMember,
    actions.SetNodeMode,
    actions.TransferLeadership,
)
"""The actions that an operator may need to finish an upgrade, which every state format allows."""


@dataclass(slots=True)
class ActionHandler:
    """Submits operator actions through this node's proposer.

    Attributes:
        leadership: Returns the current term and its leader, if known.
        node: This node's ID.
        new_token: Returns a new secret's SHA-256 and its join token. None on a standalone node.
        fetch_size: Fetches and verifies a file and returns its size, or None if no intact replica
            is available.
        unreachable: Returns the IDs of unreachable nodes.
        read_architecture: Describes a local model file's architecture, or returns None.
        store_file: Copies a file with the given hash into this node's blob store.
        query: Queries another node. None on a standalone node.
    """

    state: Callable[[], ClusterState]
    propose: Callable[[Command], Awaitable[CommitResult]]
    leadership: Callable[[], tuple[int, str | None]]
    node: str
    new_token: Callable[[], tuple[str, str]] | None
    settings: Settings
    clock: Clock
    fetch_size: Callable[[str], Awaitable[int | None]]
    unreachable: Callable[[], AbstractSet[str]] = frozenset
    read_architecture: Callable[[str], Awaitable[str | None]] | None = None
    store_file: Callable[[Path, str], Awaitable[None]] | None = None
    query: SendQuery | None = None

    async def act(self, request: ActionRequest, member: str | None = None) -> ActionReply:
        """Commit an action for a remote `member`, or for the user of this node's socket.

        Raises `RequestError` if the action is refused or times out.
        """
        by = self.node if member is None else member
        await self._await_format()
        self._require_working_format(request)
        match request:
            case ImportGames() | ImportNetwork():
                command = build_command(
                    request, self.state(), by, **await self._inspect_import(request)
                )
            case AddSelfplay() | AddTraining() | AddEvaluation():
                settings = effective_section(self.state(), self.settings.pipeline)
                command = build_manual_work(self.state(), request, settings, self.unreachable(), by)
                if isinstance(work := command.payload, EvaluationWork):
                    for model in self.state().models.rows.keys() & {work.candidate, work.opponent}:
                        await self._require_file(model, "Choose another model")
            case TransferModel():
                return await self._transfer_model(request, by)
            case CreateToken():
                return await self._create_token(request, by)
            case RevokeToken():
                return await self._revoke_token(request, by)
            case ApproveJoin() | DenyJoin():
                return await self._decide_join(request, by)
            case ShareSettings():
                return await self._change_settings(request, by)
            case SetChampion():
                return await self._change_champion(request, by)
            case DropGames():
                return await self._drop_games(request, by)
            case _:
                command = build_command(request, self.state(), by)
        if isinstance(command, commands.TransferLeadership):
            return await self._transfer_leadership(command)
        return await self._submit(command)

    async def import_builtin(self, config: str, member: str | None = None) -> None:
        """Import a configuration's built-in model unless it is registered. See `act`."""
        model = read_builtin_model(config)
        if self.store_file is not None:
            await self.store_file(model.path, model.sha256)
        if model.sha256 not in self.state().models.rows:
            request = ImportNetwork(
                config,
                model.sha256,
                builtin.NAME,
                model.parent,
                outlook=True,
                lookahead_version=2 if read_lookahead_version(model.path) == 2 else msgspec.UNSET,
            )
            await self.act(request, member)

    async def _await_format(self) -> None:
        """Wait briefly while a fully upgraded cluster raises its state format."""
        with self.clock.move_on_after(FORMAT_TIMEOUT_S):
            while (
                not (state := self.state()).features.is_newest
                and self.leadership()[1] is not None
                and state.expected_features.is_newest
            ):
                await self.clock.sleep(POLL_INTERVAL_S)

    def _require_working_format(self, request: ActionRequest) -> None:
        state = self.state()
        if state.index and not state.can_work and not isinstance(request, UPGRADE_ACTIONS):
            raise RequestError(409, UPGRADE_UNFINISHED)

    async def _transfer_model(self, request: TransferModel, by: str) -> ActionReply:
        state = self.state()
        settings = effective_section(state, self.settings.pipeline)
        command, source = build_manual_transfer(state, request, settings, self.unreachable(), by)
        await self._require_file(source.sha256, "Choose another source model")
        reply = await self._submit(command)
        return ActionReply(
            reply.index,
            f"transfer of {source.config} generation {source.generation} to {request.config} is "
            f"queued as #{reply.index}",
        )

    async def _create_token(self, request: CreateToken, by: str) -> ActionReply:
        if self.new_token is None:
            raise RequestError(409, STANDALONE)
        digest, token = self.new_token()
        reply = await self._submit(build_command(request, self.state(), by, token=digest))
        return msgspec.structs.replace(reply, token=token)

    async def _revoke_token(self, request: RevokeToken, by: str) -> ActionReply:
        digest = resolve_prefix(request.token, self.state().tokens.rows, "token")
        reply = await self._submit(commands.ExpireToken(token=digest, by=by))
        return ActionReply(reply.index, f"revoked token {digest[:TOKEN_ID_LENGTH]}")

    async def _decide_join(self, request: ApproveJoin | DenyJoin, by: str) -> ActionReply:
        if self.query is None:
            raise RequestError(409, STANDALONE)
        topic = DENY_TOPIC if isinstance(request, DenyJoin) else LOOKUP_TOPIC
        voters = self.state().voters
        ticket = await query_join_request(request.code, topic, voters, self.query, self.clock)
        if isinstance(request, DenyJoin):
            return ActionReply(self.state().index, f"denied the join request of {ticket.name}")
        if approval := self.state().tokens.rows.get(ticket.token):
            message = f"{ticket.name} is already approved as {approval.role}"
            raise RequestError(409, f"{message}. Confirm the code on that machine")
        command = commands.CreateToken(
            token=ticket.token, role=request.role, lifetime_s=REQUEST_LIFETIME_S, by=by
        )
        reply = await self._submit(command)
        text = f"{ticket.name} joins as {request.role} once {request.code} is confirmed there"
        return ActionReply(reply.index, text)

    async def _change_settings(self, request: ShareSettings, by: str) -> ActionReply:
        *before, change = build_setting_commands(
            self.state(), self.settings, dict(request.values), by
        )
        for command in before:
            await self._submit(command)
        reply = await self._submit(change)
        summary = rename_settings(describe_changes(change.values))
        return ActionReply(reply.index, f"{summary} for the whole cluster")

    async def _change_champion(self, request: SetChampion, by: str) -> ActionReply:
        """Promote the requested model, or roll back the champion if no model was specified."""
        if request.model == builtin.NAME:
            await self.import_builtin(resolve_config(self.state(), request.config).name, by)
        if change := build_cpu_title_change(self.state(), request, by):
            command, holder = change
            await self._require_file(holder, "Use `ringrift promote` to choose another model")
            if isinstance(command, commands.RollBack):
                return await self._roll_back(command)
            return await self._submit(command)
        state, config, reason = self.state(), request.config, request.reason
        row = resolve_config(state, config)
        if request.model is not None:
            model = resolve_model(state, config, request.model)
        else:
            model = state.find_restored_champion(config)
        if model is not None:
            await self._require_file(model, "Use `ringrift promote` to choose another model")
        if request.model is None and row.champion is not None:
            return await self._roll_back(
                commands.RollBack(config=config, champion=row.champion, reason=reason, by=by)
            )
        if model is None:
            raise RequestError(409, f"{config} has no earlier champion to roll back to")
        # A GPU model that replaces a small champion takes the CPU title only if that is requested.
        takes_both = request.title == CPU_CHAMPION
        return await self._submit(
            commands.SetChampion(
                config=config,
                model=model,
                reason=reason,
                restart_lineage=True,
                title=CPU_CHAMPION if takes_both else msgspec.UNSET,
                by=by,
            )
        )

    async def _roll_back(self, command: commands.RollBack) -> ActionReply:
        """Submit a rollback, and report what happened to each title."""
        before = find_holders(self.state(), command.config)
        reply = await self._submit(command)
        with self.clock.move_on_after(ACTION_TIMEOUT_S):
            while self.state().index < reply.index:
                await self.clock.sleep(POLL_INTERVAL_S)
            changes = describe_title_changes(before, find_holders(self.state(), command.config))
            return ActionReply(reply.index, f"{reply.text}. {changes}")
        return reply

    async def _require_file(self, model: str, advice: str) -> None:
        """Raise `RequestError` unless an intact copy of a registered model can be fetched."""
        with self.clock.move_on_after(FETCH_TIMEOUT_S):
            if await self.fetch_size(model) is not None:
                return
            raise RequestError(
                409,
                f"No reachable node has an intact file for model {model[:12]}; it may have been "
                f"deleted by retention. {advice}",
            )
        # The link is slow. Holders keep their reports current only for files that are in use.
        if model not in self.state().available_models(self.unreachable()):
            raise RequestError(
                503, f"Timed out fetching model {model[:12]}. Nothing was changed; try again"
            )

    async def _drop_games(self, request: DropGames, by: str) -> ActionReply:
        shards, index = select_shards(self.state(), request), self.state().index
        games = sum(shard.facts.games for shard in shards)
        amount = f"{plural(games, 'game')} in {plural(len(shards), 'shard')}"
        matched = f"{amount} ({describe_selection(request)})"
        if request.dry_run:
            return ActionReply(index, f"would {'restore' if request.undo else 'drop'} {matched}")
        for command in build_drop_commands(request, shards, by):
            index = (await self._submit(command)).index
        if request.undo:
            return ActionReply(index, f"restored {matched}")
        grace_h = effective_section(self.state(), self.settings.pipeline).undo_grace_s / 3600
        undo = f"`ringrift games undrop` with the same options reverses this for {grace_h:.4g} h"
        return ActionReply(index, f"dropped {matched}; {undo}")

    async def _submit(self, command: Command) -> ActionReply:
        return _build_reply(command, await self._commit(command))

    async def _transfer_leadership(self, command: commands.TransferLeadership) -> ActionReply:
        """Transfer leadership, waiting up to `ACTION_TIMEOUT_S` for the new leader.

        A transfer request applies to one term, so it is resubmitted if the wrong voter wins.
        """
        reply, former = None, None
        with self.clock.move_on_after(ACTION_TIMEOUT_S):
            former = await self._wait_for_leader(0, None)
            while True:
                term, _ = self.leadership()
                reply = _build_reply(
                    command, await self._commit(msgspec.structs.replace(command, term=term))
                )
                leader = await self._wait_for_leader(term, command.to)
                if leader == command.to or (command.to is None and leader != former):
                    name = self.state().members.rows[leader].name
                    return msgspec.structs.replace(reply, text=f"{name} is now the leader")
        if reply is None:
            raise RequestError(503, NO_LEADER if former is None else OUTCOME_UNKNOWN)
        return msgspec.structs.replace(
            reply,
            text="leadership transfer was requested, but has not finished: outcome unknown",
            unfinished=True,
        )

    async def _wait_for_leader(self, term: int, target: str | None) -> str:
        """Wait until a leader is elected after `term` or `target` is leader, and return its ID."""
        while True:
            current_term, leader = self.leadership()
            if leader is not None and (current_term > term or leader == target):
                return leader
            await self.clock.sleep(POLL_INTERVAL_S)

    async def _commit(self, command: Command) -> CommitResult:
        proposed = None
        try:
            # Check locally, because an older leader may be unable to decode the command.
            self.state().features.require(command)
            with self.clock.move_on_after(ACTION_TIMEOUT_S):
                proposed = await self.propose(command)
        except CommandError as error:
            raise RequestError(403, str(error)) from error
        except SessionLostError as error:
            raise RequestError(503, f"The request was not applied. {error}") from error
        except ReplicaError as error:
            raise RequestError(
                503, f"The request was interrupted: outcome unknown. {error}"
            ) from error
        if proposed is None:
            raise RequestError(503, OUTCOME_UNKNOWN)
        return proposed

    async def _inspect_import(self, request: Import) -> dict[str, object]:
        """Verify that the imported files are present, and return the fields derived from them."""
        match request:
            case ImportGames(shard=shard):
                size = await self._require_size(shard.sha256)
                return {"shard": ShardFacts(**msgspec.structs.asdict(shard), bytes=size)}
            case ImportNetwork(model=model, state=state):
                if state is not None:
                    await self._require_size(state)
                size = await self._require_size(model)
                return {"bytes": size, "architecture": await self._find_architecture(model)}

    async def _find_architecture(self, model: str) -> str | msgspec.UnsetType:
        if self.read_architecture is None:
            return msgspec.UNSET
        return await self.read_architecture(model) or msgspec.UNSET

    async def _require_size(self, sha256: str) -> int:
        size = await self.fetch_size(sha256)
        if size is None:
            raise RequestError(
                409, f"File {sha256} is not on this node; add it with `ringrift import`"
            )
        return size


def _build_reply(command: Command, proposed: CommitResult) -> ActionReply:
    """Convert a command's result to a reply. Raises `RequestError` if it was refused."""
    match proposed.result:
        case Queued(item=item) if isinstance(command, AddWork):
            text = f"{payload_kind(command.payload)} for {command.config} is queued as #{item}"
            return ActionReply(proposed.index, text)
        case Done() | Queued() as result:
            return ActionReply(proposed.index, str(format_result_message(result)))
        case Refused(reason=reason, code=code):
            raise RequestError(409, reason, code)
        case result:
            raise TypeError(f"Unexpected action result: {type(result).__name__}")


def build_command(request: ActionRequest, state: ClusterState, by: str, **extra: object) -> Command:
    """Build the command for an action in `COMMAND_TYPES`, resolving member names to IDs.

    Args:
        request: The action.
        state: The state used to resolve references.
        by: The member to record in the audit log.
        **extra: Command fields that the action does not supply.

    Raises:
        RequestError: A referenced member, configuration or work item does not exist.
    """
    fields: dict[str, Any] = {**msgspec.structs.asdict(request), **extra}
    if isinstance(request, ResetCircuits) and request.circuit is None:
        del fields["circuit"]
    if isinstance(request, TransferLeadership):
        fields["term"] = state.term
    for name in ("node", "member", "to"):
        if fields.get(name) is not None:
            fields[name] = resolve_member(state, fields[name])
    if "config" in fields:
        resolve_config(state, fields["config"])
    if "item" in fields and fields["item"] not in state.work.rows:
        raise RequestError(404, f"Work item {fields['item']} does not exist")
    return COMMAND_TYPES[type(request)](**fields, by=by)
