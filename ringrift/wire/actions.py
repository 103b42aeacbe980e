"""Operator actions: the request bodies of `POST /actions`.

Each action records desired state in the Raft log. The affected node reacts when it applies the
entry, so an action can be submitted through another node and survives restarts.
"""

from typing import Annotated, Literal

import msgspec

from ringrift.wire.job import ConfigName, RunId, Sha256
from ringrift.wire.join import Role, Timing
from ringrift.wire.pairing import Code

MAX_RECORD_CHARS = 250

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
HashPrefix = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{4,64}$")]
ModelName = Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{4,64}|builtin)$")]
TitleName = Literal["champion", "cpu-champion"]
Seconds = Annotated[int, msgspec.Meta(ge=1, le=30 * 86_400)]


class _Action(msgspec.Struct, frozen=True, tag_field="action", forbid_unknown_fields=True):
    pass


class SetNodeMode(_Action, frozen=True, tag="set_node_mode"):
    """Drain a node or make it active again.

    A draining node claims no new work, and its jobs submit their partial results and stop.

    Attributes:
        node: The node's ID or unique name.
        mode: The new mode.
        deadline_s: Seconds to let running jobs continue. By default they stop immediately.
    """

    node: Name
    mode: Literal["active", "draining"]
    deadline_s: Seconds | None = None


class RestartNode(_Action, frozen=True, tag="restart_node"):
    """Stop a node gracefully so that its sentinel restarts it.

    Attributes:
        node: The node's ID or unique name.
    """

    node: Name


class ResetCircuits(_Action, frozen=True, tag="reset_circuits"):
    """Reset a node's circuit breakers so that it retries immediately.

    Attributes:
        node: The node's ID or unique name.
        circuit: The circuit breaker to reset. By default, all are reset.
    """

    node: Name
    circuit: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | None = None


class SetConfigMode(_Action, frozen=True, tag="set_config_mode"):
    """Pause or resume a game configuration. No new work starts while it is paused.

    Attributes:
        config: The game configuration.
        mode: The new mode.
    """

    config: ConfigName
    mode: Literal["active", "paused"]


class SetChampion(_Action, frozen=True, tag="set_champion"):
    """Promote a model without evaluating it, and continue self-play and training from it.

    Attributes:
        config: The game configuration.
        model: A prefix of the model's hash, or `builtin`, which the node imports if necessary. If
            omitted, the latest promotion is rolled back.
        reason: The explanation to record.
        title: The title to change. Defaults to `champion`. While the champion needs no GPU, it
            holds both.
    """

    config: ConfigName
    model: ModelName | None = None
    reason: Annotated[str, msgspec.Meta(min_length=1, max_length=200)] = "requested by an operator"
    title: TitleName | msgspec.UnsetType = msgspec.UNSET


class CancelWork(_Action, frozen=True, tag="cancel_work"):
    """Cancel a pending or claimed work item.

    Attributes:
        item: The work item's ID.
    """

    item: Annotated[int, msgspec.Meta(ge=1)]


class RetryWork(_Action, frozen=True, tag="retry_work"):
    """Queue a failed or cancelled work item again.

    Attributes:
        item: The work item's ID.
    """

    item: Annotated[int, msgspec.Meta(ge=1)]


class AddSelfplay(_Action, frozen=True, tag="add_selfplay"):
    """Queue a self-play job, which uses the self-play model current when it is claimed.

    Attributes:
        config: The game configuration.
        games: The number of games to play.
        priority: Overrides the default priority. Higher values are claimed first.
        node: The ID or unique name of the node to reserve the job for.
    """

    config: ConfigName
    games: Annotated[int, msgspec.Meta(ge=1, le=100_000)]
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class AddTraining(_Action, frozen=True, tag="add_training"):
    """Queue a training job now, even if none is due.

    Attributes:
        config: The game configuration.
        priority: Overrides the default priority. Higher values are claimed first.
        node: The ID or unique name of the node to reserve the job for.
    """

    config: ConfigName
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class AddEvaluation(_Action, frozen=True, tag="add_evaluation"):
    """Queue an evaluation match. A pair that has met before plays a rating match on new openings.

    Attributes:
        config: The game configuration.
        opponent: A model's hash prefix, `builtin`, or a baseline such as `heuristic-2`.
        model: The model to evaluate, as a hash prefix or `builtin`. Defaults to the champion.
        openings: The number of openings. Defaults to `pipeline.evaluation_openings`.
        priority: Overrides the default priority. Higher values are claimed first.
        node: The ID or unique name of the node to reserve the job for.
    """

    config: ConfigName
    opponent: Annotated[
        str, msgspec.Meta(pattern="^([0-9a-f]{4,64}|builtin|[a-z]{1,20}-[0-9v]{1,10})$")
    ]
    model: ModelName | None = None
    openings: Annotated[int, msgspec.Meta(ge=20, le=10_000)] | None = None
    priority: Annotated[int, msgspec.Meta(ge=0, le=1_000)] | None = None
    node: Name | None = None


class TransferModel(_Action, frozen=True, tag="transfer_model"):
    """Queue the conversion of another configuration's model into a candidate.

    Attributes:
        config: The game configuration that receives the candidate.
        source: The source model's hash prefix. Defaults to the most closely related champion.
    """

    config: ConfigName
    source: HashPrefix | None = None


class CreateToken(_Action, frozen=True, tag="create_token"):
    """Create a join token. Its secret appears only in the reply.

    Attributes:
        role: The role of members that join with the token.
        lifetime_s: Seconds until the token expires.
        reusable: Admit any number of nodes instead of one. Requires the role `node`.
        ephemeral: Admitted nodes leave the cluster when they stop. Requires the role `node`.
    """

    role: Role
    lifetime_s: Seconds
    reusable: bool | msgspec.UnsetType = msgspec.UNSET
    ephemeral: bool | msgspec.UnsetType = msgspec.UNSET


class RevokeToken(_Action, frozen=True, tag="revoke_token"):
    """Revoke a join token. Members that already joined are not affected.

    Attributes:
        token: The token's ID, or a prefix of it.
    """

    token: HashPrefix


class ApproveJoin(_Action, frozen=True, tag="approve_join"):
    """Approve a join request. The machine is admitted once its user has confirmed the code too.

    Attributes:
        code: The code that `ringrift join` shows on the new machine.
        role: The new member's role.
    """

    code: Code
    role: Literal["node", "voter"] = "node"


class DenyJoin(_Action, frozen=True, tag="deny_join"):
    """Deny a join request. Like the request, the denial is not written to the Raft log.

    Attributes:
        code: The request's code.
    """

    code: Code


class ChangeRole(_Action, frozen=True, tag="change_role"):
    """Change a member's role between `node` and `voter`, or between `viewer` and `operator`.

    The leader adds a node with the `voter` role to the Raft voters shortly afterward.

    Attributes:
        member: The member's ID or unique name.
        role: The new role.
    """

    member: Name
    role: Role


class RevokeMember(_Action, frozen=True, tag="revoke_member"):
    """Permanently revoke a member's access.

    Attributes:
        member: The member's ID or unique name.
    """

    member: Name


class ReleaseNode(_Action, frozen=True, tag="release_node"):
    """Release a node from quarantine, so that it gets work again.

    Attributes:
        node: The node's ID or unique name.
    """

    node: Name


class RecordAction(_Action, frozen=True, tag="record_action"):
    """Add an action that was taken outside the cluster, such as over SSH, to the audit log.

    Attributes:
        text: What was done.
    """

    text: Annotated[str, msgspec.Meta(min_length=1, max_length=MAX_RECORD_CHARS)]


class SetTiming(_Action, frozen=True, tag="set_timing"):
    """Change the cluster's timing profile. Every node restarts to apply it.

    Attributes:
        timing: The profile of heartbeat intervals and timeouts.
    """

    timing: Timing


class ShareSettings(_Action, frozen=True, tag="share_settings"):
    """Change cluster-wide settings. `GET /settings` lists the available settings.

    Attributes:
        values: Pairs of `section.field` and a JSON-encoded value. `null` unsets a setting.
    """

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
    """Transfer Raft leadership to another voter.

    Attributes:
        to: The voter's ID or unique name. By default, any eligible voter.
    """

    to: Name | None = None


Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
Source = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]


class Shard(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The metadata of a shard to import.

    Attributes:
        sha256: The file's hash.
        config: The game configuration.
        run_id: The self-play run that produced the games.
        first_game: The first game's number within the run.
        games: The number of consecutive games.
        decisions: The number of recorded decisions.
        full_rows: The number of full-search samples.
        steps: The total number of moves.
        source: The model or baseline that played the games.
    """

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
    """Register games that were played outside the cluster.

    The file must already be in the receiving node's blob store. `ringrift import` does both steps.

    Attributes:
        shard: The shard's metadata.
        written_ms: When the file was written, in Unix milliseconds.
        source: A label for the origin of the games.
    """

    shard: Shard
    written_ms: Count
    source: Source


class ImportNetwork(_Action, frozen=True, tag="import_network"):
    """Register an externally trained model as a candidate for evaluation.

    The files must already be in the receiving node's blob store. `ringrift import` does both steps.

    Attributes:
        config: The game configuration.
        model: The hash of the weights file.
        source: A label for the model's origin.
        parent: The hash of the model that it was trained from.
        state: The hash of its optimizer state file.
        outlook: Set if the model uses lookahead features.
        lookahead_version: The version of those features, unless that is 1.
    """

    config: ConfigName
    model: Sha256
    source: Source
    parent: Sha256 | None = None
    state: Sha256 | None = None
    outlook: bool | msgspec.UnsetType = msgspec.UNSET
    lookahead_version: Literal[2] | msgspec.UnsetType = msgspec.UNSET


class DropGames(_Action, frozen=True, tag="drop_games", omit_defaults=True):
    """Exclude the games that match every given filter from training.

    Attributes:
        node: The node that played them.
        run: Their self-play run.
        source: The source that they were imported from.
        model: The model that played them.
        lost: Select the games whose files no member holds.
        config: Their game configuration. At least one other filter is required.
        undo: Return dropped games to training instead.
        dry_run: Only count the matching games.
    """

    node: Name | None = None
    run: HashPrefix | None = None
    source: Source | None = None
    model: HashPrefix | None = None
    lost: bool = False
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
    | TransferModel
    | ReleaseNode
    | RecordAction
    | ApproveJoin
    | DenyJoin
)


class ActionReply(msgspec.Struct, frozen=True):
    """The result of a successful action.

    Attributes:
        index: The Raft log index at which the action was committed.
        text: A description of the result, for display.
        token: The new join token, in the reply to `create_token`.
        unfinished: Set if a leadership transfer was committed, but no election has ended yet.
    """

    index: int
    text: str
    token: str | None = None
    unfinished: bool | msgspec.UnsetType = msgspec.UNSET
