"""What an operator may ask of a node: bodies of POST /actions, at its Unix socket or peer port.

Every action becomes a command in the replicated log (desired state): the node concerned sees it in
its own copy of the state and acts, so an action works through any node and survives restarts.
"""

from typing import Annotated, Literal

import msgspec

from ringrift.wire.job import ConfigName, RunId, Sha256
from ringrift.wire.join import Role, Timing

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
HashPrefix = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{4,64}$")]
Seconds = Annotated[int, msgspec.Meta(ge=1, le=30 * 86_400)]


class _Action(msgspec.Struct, frozen=True, tag_field="action", forbid_unknown_fields=True):
    pass


class SetNodeMode(_Action, frozen=True, tag="set_node_mode"):
    """Drain a node (it claims nothing more, and its children hand in what they have) or undrain it.

    With a deadline its children may go on for so many seconds before they hand in.
    """

    node: Name
    mode: Literal["active", "draining"]
    deadline_s: Seconds | None = None


class RestartNode(_Action, frozen=True, tag="restart_node"):
    """Have a node end cleanly and its sentinel start it again."""

    node: Name


class ResetCircuits(_Action, frozen=True, tag="reset_circuits"):
    """Have a node try again at once what it does not do now because it failed: all, or what one
    circuit is about."""

    node: Name
    circuit: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | None = None


class SetConfigMode(_Action, frozen=True, tag="set_config_mode"):
    """Pause a configuration (no new work for it) or resume it."""

    config: ConfigName
    mode: Literal["active", "paused"]


class SetChampion(_Action, frozen=True, tag="set_champion"):
    """Promote a model without evaluating it, and continue self-play and training from it.

    `model` is a hash prefix. None rolls back the latest promotion instead.
    """

    config: ConfigName
    model: HashPrefix | None = None
    reason: Annotated[str, msgspec.Meta(min_length=1, max_length=200)] = "an operator chose it"


class CancelWork(_Action, frozen=True, tag="cancel_work"):
    """Cancel one work item, pending or claimed."""

    item: Annotated[int, msgspec.Meta(ge=1)]


class RetryWork(_Action, frozen=True, tag="retry_work"):
    """Queue a failed or cancelled work item again."""

    item: Annotated[int, msgspec.Meta(ge=1)]


class AddSelfplay(_Action, frozen=True, tag="add_selfplay"):
    """Queue one item of selfplay, played by whoever is the generator when it is claimed."""

    config: ConfigName
    games: Annotated[int, msgspec.Meta(ge=1, le=100_000)]
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class AddTraining(_Action, frozen=True, tag="add_training"):
    """Queue a fit of a configuration now, though it is not due."""

    config: ConfigName
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class AddEvaluation(_Action, frozen=True, tag="add_evaluation"):
    """Queue a match of a network: `model` is its hash or the beginning of it, None the champion.

    `opponent` is another network, or a baseline by name and version.
    """

    config: ConfigName
    opponent: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{4,64}|[a-z]{1,20}-[0-9v]{1,10})$")]
    model: HashPrefix | None = None
    openings: Annotated[int, msgspec.Meta(ge=20, le=10_000)] | None = None
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class CreateToken(_Action, frozen=True, tag="create_token"):
    """Create a join token. Its secret appears only in the reply.

    A `reusable` token admits any number of nodes until it expires. Nodes admitted by an `ephemeral`
    token leave the cluster when they stop. Both require the role `node`.
    """

    role: Role
    lifetime_s: Seconds
    reusable: bool | msgspec.UnsetType = msgspec.UNSET
    ephemeral: bool | msgspec.UnsetType = msgspec.UNSET


class RevokeToken(_Action, frozen=True, tag="revoke_token"):
    """Revoke a join token by its ID. Members that already joined are not affected."""

    token: HashPrefix


class ChangeRole(_Action, frozen=True, tag="change_role"):
    """Make a node voter-eligible (autopilot lets it vote soon after) or not, an operator a viewer,
    or the reverse."""

    member: Name
    role: Role


class RevokeMember(_Action, frozen=True, tag="revoke_member"):
    """Turn a member away for good."""

    member: Name


class SetTiming(_Action, frozen=True, tag="set_timing"):
    """Choose the profile of time; every node restarts with it."""

    timing: Timing


class ShareSettings(_Action, frozen=True, tag="share_settings"):
    """Have the whole cluster go by some settings, as (`section.field`, JSON); `GET /settings` has
    them all. The value `null` unsets a setting."""

    values: Annotated[
        tuple[
            tuple[
                Annotated[str, msgspec.Meta(max_length=64)],
                Annotated[str, msgspec.Meta(max_length=1_000)],
            ],
            ...,
        ],
        msgspec.Meta(min_length=1, max_length=200),
    ]


class TransferLeadership(_Action, frozen=True, tag="transfer"):
    """Have another voter lead: the one named, or any that can."""

    to: Name | None = None


Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
Source = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]


class Shard(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a shard holds: games `first_game` … `first_game + games - 1` of a run; the rest is as
    in `node.state.shards.ShardFacts`."""

    sha256: Sha256
    config: ConfigName
    run_id: RunId
    first_game: Count
    games: Count
    decisions: Count
    full_rows: Count
    steps: Count
    source: Annotated[str, msgspec.Meta(max_length=64)]


class ImportGames(_Action, frozen=True, tag="import_games"):
    """Have games count that were played elsewhere; `source` says where.

    The file of their `shard` was put among those of the node that is asked, as `ringrift import`
    does. It was written at that moment, in Unix milliseconds.
    """

    shard: Shard
    written_ms: Count
    source: Source


class ImportNetwork(_Action, frozen=True, tag="import_network"):
    """Have a network that was trained elsewhere measured as a candidate; `source` says where.

    Its file, and `state`, that of its optimiser, were put among the files of the node that is
    asked, as `ringrift import` does. `parent` is the network that it was trained from. `outlook`
    is set if it has one, which earlier versions cannot load.
    """

    config: ConfigName
    model: Sha256
    source: Source
    parent: Sha256 | None = None
    state: Sha256 | None = None
    outlook: bool | msgspec.UnsetType = msgspec.UNSET


class DropGames(_Action, frozen=True, tag="drop_games"):
    """Exclude the games that match every given filter from training.

    Attributes:
        node: The node that played them.
        run: Their self-play run.
        source: The source that they were imported from.
        model: The model that played them.
        config: Their game configuration. At least one other filter is required.
        undo: Return dropped games to training instead.
        dry_run: Only count the matching games.
    """

    node: Name | None = None
    run: HashPrefix | None = None
    source: Source | None = None
    model: HashPrefix | None = None
    config: ConfigName | None = None
    undo: bool = False
    dry_run: bool = False


ActionRequest = (
    SetNodeMode
    | RestartNode
    | ResetCircuits
    | SetConfigMode
    | SetChampion
    | CancelWork
    | RetryWork
    | AddSelfplay
    | AddTraining
    | AddEvaluation
    | CreateToken
    | ChangeRole
    | RevokeMember
    | SetTiming
    | ShareSettings
    | TransferLeadership
    | ImportGames
    | ImportNetwork
    | RevokeToken
    | DropGames
)


class ActionReply(msgspec.Struct, frozen=True):
    """The log index at which the action was decided, and what it did in one sentence; `token` is
    what `CreateToken` made."""

    index: int
    text: str
    token: str | None = None
