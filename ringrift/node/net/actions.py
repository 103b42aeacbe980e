"""Makes a command of the log of what an operator asks, and a sentence of what the log answers.

An action (`wire.actions`) and its command (`state.commands`) have one name and the same fields; the
command's docstring says what it does.
"""

from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Any

import msgspec

from ringrift.node.net.access import RequestError
from ringrift.node.pipeline.evaluation import item_of
from ringrift.node.pipeline.selfplay import selfplay
from ringrift.node.pipeline.shared import SHARED, agreed, changed, shared_before, shared_values
from ringrift.node.pipeline.training import begins_with_lessons, fits
from ringrift.node.raft.replica import Proposed, ReplicaError
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.settings import Settings, SettingsError, check_together
from ringrift.node.state import commands, formats
from ringrift.node.state.commands import AddWork, Command, CommandError
from ringrift.node.state.results import Done, Queued, Refused, told
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Needs, kind_of
from ringrift.wire.actions import (
    ActionReply,
    ActionRequest,
    AddEvaluation,
    AddSelfplay,
    AddTraining,
    CreateToken,
    ImportGames,
    ImportNetwork,
    ResetCircuits,
    SetChampion,
    ShareSettings,
    TransferLeadership,
)
from ringrift.wire.presets import WITH_OUTLOOK

Import = ImportGames | ImportNetwork
PATIENCE_S = 4.0
"""How long an operator waits for a decision; clients give up at 5 s."""
LOOK_S = 0.05
"""Between two looks at who leads."""
UNDECIDED = (
    "nobody has decided this: no leader answers (a majority of the voters must live); look at "
    "`ringrift members`, and ask again"
)
ALONE = "this node is a cluster of its own; `ringrift init` founds one that others can join"


@dataclass(slots=True)
class Operators:
    """Acts for operators through this node's proposer.

    `leading` says the term and who leads in it, None for nobody known. `node` is this one, `away`
    are those that cannot be reached; `invite` makes a secret's sha256 and the token that carries
    the secret, None where nobody can join. `size_of` says how long a file of this node is, None for
    one that it has not got.
    """

    state: Callable[[], ClusterState]
    propose: Callable[[Command], Awaitable[Proposed]]
    leading: Callable[[], tuple[int, str | None]]
    node: str
    invite: Callable[[], tuple[str, str]] | None
    settings: Settings
    clock: Clock
    size_of: Callable[[str], Awaitable[int | None]]
    away: Callable[[], AbstractSet[str]] = frozenset

    async def act(self, request: ActionRequest, member: str | None = None) -> ActionReply:
        """Have an action decided that a member asks for, or whoever has this node's socket.

        The audit names the member, or this node. Raises `RequestError` when it is refused.
        """
        by, token = self.node if member is None else member, None
        if isinstance(request, Import):
            command = command_of(request, self.state(), by, **await self._look_at(request))
        else:
            command, token = self._command(request, by)
        if isinstance(request, ShareSettings):
            for before in shared_before(
                self.state(), self.settings, self.node, dict(request.values)
            ):
                await self._decide(before)
        if isinstance(command, commands.TransferLeadership):
            return await self._hand_over(command)
        return _reply(command, await self._decide(command), token)

    async def _hand_over(self, wish: commands.TransferLeadership) -> ActionReply:
        """Have another voter lead, and see to it for as long as an operator waits.

        A wish ends with the term in which it was decided. Where a third voter won the election, it
        is decided anew.
        """
        reply = None
        with self.clock.at_most(PATIENCE_S):
            former = await self._elected(0, None)
            while True:
                term, _ = self.leading()
                reply = _reply(wish, await self._decide(msgspec.structs.replace(wish, term=term)))
                leader = await self._elected(term, wish.to)
                if leader == wish.to or (wish.to is None and leader != former):
                    name = self.state().members.rows[leader].name
                    return msgspec.structs.replace(reply, text=f"{name} leads now")
        if reply is None:
            raise RequestError(503, UNDECIDED)
        return msgspec.structs.replace(reply, text=f"{reply.text}, and has not yet")

    async def _elected(self, term: int, wanted: str | None) -> str:
        """Who leads as soon as a term is over, or somebody wanted leads."""
        while True:
            now, leader = self.leading()
            if leader is not None and (now > term or leader == wanted):
                return leader
            await self.clock.sleep(LOOK_S)

    async def _decide(self, command: Command) -> Proposed:
        proposed = None
        try:
            # The leader says so as well, unless it is of a version that cannot read the command.
            formats.require(command, self.state().charter.agreed.format)
            with self.clock.at_most(PATIENCE_S):
                proposed = await self.propose(command)
        except CommandError as error:
            raise RequestError(403, str(error)) from error
        except ReplicaError as error:
            raise RequestError(503, f"nothing can be decided now: {error}") from error
        if proposed is None:
            raise RequestError(503, UNDECIDED)
        return proposed

    async def _look_at(self, request: Import) -> dict[str, object]:
        """What the command of an import says of files that must be here by now."""
        match request:
            case ImportGames(shard=shard):
                size = await self._size_of(shard.sha256)
                return {"shard": ShardFacts(**msgspec.structs.asdict(shard), bytes=size)}
            case ImportNetwork(model=model, state=state):
                if state is not None:
                    await self._size_of(state)
                return {"bytes": await self._size_of(model)}

    async def _size_of(self, sha256: str) -> int:
        size = await self.size_of(sha256)
        if size is None:
            raise RequestError(
                409, f"the file {sha256} is not on this node; `ringrift import` puts it there"
            )
        return size

    def _command(self, request: ActionRequest, by: str) -> tuple[Command, str | None]:
        """The command of an action, and the token that it makes good."""
        state = self.state()
        match request:
            case AddSelfplay() | AddTraining() | AddEvaluation():
                return self._by_hand(request, by), None
            case CreateToken():
                if self.invite is None:
                    raise RequestError(409, ALONE)
                digest, token = self.invite()
                return command_of(request, state, by, token=digest), token
            case ShareSettings():
                check_shared(state, self.settings, dict(request.values))
                return command_of(request, state, by), None
            case _:
                return command_of(request, state, by), None

    def _by_hand(self, request: AddSelfplay | AddTraining | AddEvaluation, by: str) -> AddWork:
        """The item of work that the leader would queue, but for what was asked."""
        state, config = self.state(), request.config
        _require_config(config, state)
        settings = agreed(state, self.settings.pipeline)
        match request:
            case AddSelfplay(games=games):
                usual = selfplay(config, settings)
                payload = msgspec.structs.replace(usual.payload, games=games)
                if begins_with_lessons(state, config, settings):
                    payload = msgspec.structs.replace(payload, teacher=settings.warm_start)
                usual = msgspec.structs.replace(usual, payload=payload)
            case AddTraining():
                due = fits(state, state.configs.rows[config], settings, self.away())
                if not due:
                    raise RequestError(
                        409, f"no node that can be reached has games and networks of {config}"
                    )
                (usual,) = due
            case AddEvaluation():
                candidate = _network(state, config, request.model or _strongest(state, config))
                opponent = _opponent(state, config, request.opponent)
                if candidate == opponent:
                    raise RequestError(409, "a network is not measured against itself")
                if state.models.rows[candidate].verdict is None:
                    raise RequestError(
                        409,
                        f"{candidate[:12]} is being measured; ask again when it has its verdict",
                    )
                work = EvaluationWork(
                    candidate=candidate,
                    opponent=opponent,
                    openings=request.openings or settings.evaluation_openings,
                    simulations=settings.evaluation_simulations,
                )
                longer = work.openings / settings.evaluation_openings
                usual = item_of(config, work, settings, settings.timeout_factor * max(1, longer))
        return msgspec.structs.replace(
            usual,
            priority=usual.priority if request.priority is None else request.priority,
            target=None if request.node is None else _node_id(request.node, state),
            needs=usual.needs if request.node is None else Needs(),  # it was chosen by hand
            by=by,
        )


def _reply(command: Command, proposed: Proposed, token: str | None = None) -> ActionReply:
    """What the log answered to an operator's command. Raises `RequestError` when it refused."""
    match proposed.result:
        case Queued(item=item) if isinstance(command, AddWork):
            what = f"{kind_of(command.payload)} of {command.config} is queued as #{item}"
            return ActionReply(proposed.index, what, token)
        case Done() | Queued() as result:
            return ActionReply(proposed.index, told(result), token)
        case Refused(reason=reason):
            raise RequestError(409, reason)
        case result:
            raise TypeError(f"an action was answered with {type(result).__name__}")


def command_of(request: ActionRequest, state: ClusterState, by: str, **more: object) -> Command:
    """The command of an action's name, with what the action says: by whom, and of what exists.

    `more` is what the command needs besides. Raises `RequestError` for what does not exist.
    """
    fields: dict[str, Any] = {**msgspec.structs.asdict(request), **more}
    if isinstance(request, ResetCircuits) and request.circuit is None:
        del fields["circuit"]
    if isinstance(request, TransferLeadership):
        fields["term"] = state.term
    for name in ("node", "member", "to"):
        if fields.get(name) is not None:
            fields[name] = _node_id(fields[name], state)
    if "config" in fields:
        _require_config(fields["config"], state)
    if isinstance(request, SetChampion):
        fields["model"] = (
            _former_champion(state, request.config)
            if request.model is None
            else _network(state, request.config, request.model)
        )
    if "item" in fields and fields["item"] not in state.work.rows:
        raise RequestError(404, f"item {fields['item']} does not exist (any more)")
    return getattr(commands, type(request).__name__)(**fields, by=by)


def check_shared(state: ClusterState, own: Settings, values: dict[str, str]) -> None:
    """Raise `RequestError` for a setting that does not exist, is not shared, or cannot be so."""
    known = [name for name, _ in shared_values(own)]
    wanted = msgspec.structs.replace(
        own, **{section: agreed(state, getattr(own, section)) for section in SHARED}
    )
    for name, value in values.items():
        section, _, field = name.partition(".")
        if name not in known:
            there_are = ", ".join(known)
            raise RequestError(404, f"{name} is no setting of a cluster; there are {there_are}")
        try:
            part = changed(getattr(wanted, section), {field: value})
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise RequestError(400, f"{name} cannot be {value[:80]}: {error}") from error
        wanted = msgspec.structs.replace(wanted, **{section: part})
    try:
        check_together(wanted, lambda *_: "the cluster's settings")
    except SettingsError as error:
        raise RequestError(400, str(error)) from error
    # An older leader would pass over these without a word.
    newer = {
        "pipeline.network": wanted.pipeline.network in WITH_OUTLOOK,
        "pipeline.searches": bool(wanted.pipeline.searches),
        "pipeline.feedback_growth": wanted.pipeline.feedback_growth,
    }
    for name in values:
        if newer.get(name) and state.charter.agreed.format < formats.OUTLOOKS:
            raise RequestError(409, f"{name}: not all nodes know this value; upgrade them first")


def _require_config(config: str, state: ClusterState) -> None:
    if config not in state.configs.rows:
        known = ", ".join(state.configs.rows)
        raise RequestError(404, f"config {config} is not trained here; there are {known}")


def _former_champion(state: ClusterState, config: str) -> str:
    """The champion before the one of now."""
    before = state.models.champion_before(state.configs.rows[config])
    if before is None:
        raise RequestError(409, f"{config} has no earlier champion to go back to")
    return before.sha256


def _strongest(state: ClusterState, config: str) -> str:
    """The champion."""
    champion = state.configs.rows[config].champion
    if champion is None:
        raise RequestError(409, f"{config} has no champion yet; name a network with --model")
    return champion


def _network(state: ClusterState, config: str, digits: str) -> str:
    """The network of a configuration whose hash begins like this."""
    known = (model.sha256 for model in state.models.of(config))
    named = [sha256 for sha256 in known if sha256.startswith(digits)]
    if len(named) != 1:
        several = "begins the hashes of several networks" if named else "is no network"
        raise RequestError(404, f"{digits} {several} of {config}")
    return named[0]


def _opponent(state: ClusterState, config: str, given: str) -> str:
    """A network as above, or a baseline: whether that exists, only the children know."""
    is_baseline = "-" in given
    return given if is_baseline else _network(state, config, given)


def _node_id(given: str, state: ClusterState) -> str:
    """Return the id of a node given by id, or by a name that only one member has."""
    rows = state.members.rows
    if given in rows:
        return given
    named = [row.id for row in rows.values() if row.name == given]
    if len(named) != 1:
        known = ", ".join(rows)
        several = "names several nodes" if named else "does not exist"
        raise RequestError(404, f"node {given!r} {several}; give an id: {known}")
    return named[0]
