"""Result codes, and the text that is displayed for them.

From format 11 the state stores a `Message`: a code and its arguments. Codes, argument names and
argument order are part of the state digest. The templates are not, and can be reworded freely.
"""

from typing import Final, Self

import msgspec

Argument = str | int


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A result code with named arguments. `str()` renders it for display."""

    code: str
    arguments: tuple[tuple[str, Argument], ...]

    @classmethod
    def of(cls, code: str, /, **arguments: Argument) -> Self:
        return cls(code, tuple(arguments.items()))

    def __str__(self) -> str:
        try:
            return TEMPLATES[self.code].format_map(dict(self.arguments))
        except KeyError:  # A message from another node must never break the display.
            return " ".join([self.code, *(f"{name}={value}" for name, value in self.arguments)])


Text = str | Message
"""A message, or plain text that came from a command or from an earlier state format."""

TEMPLATES: Final[dict[str, str]] = {
    "action_recorded": "{text}",
    "audit_failure_recorded": "discarded the results of {node}, which failed an audit",
    "boot_not_current": "Boot {boot} of node {node} is not a current member.",
    "boot_outdated": (
        "Node {node} has reached boot {current}, so boot {boot} is outdated or uses a copied data"
        " directory."
    ),
    "caller_read_only": "{member} is a viewer and has read-only access.",
    "caller_revoked": "{member} has been revoked.",
    "certificate_invalid": "The promotion of {model} lacks a valid certificate from its panel.",
    "champion_cleared": "{config} no longer has a champion",
    "champion_replaced": "{model} is no longer the champion of {config}.",
    "champion_unchanged": "the champion of {config} is unchanged",
    "check_passed": "node {node} passed the known-answer check",
    "circuit_reset": "node {node} will reset circuit breaker {circuit!r}",
    "circuits_reset": "node {node} will reset its circuit breakers",
    "claim_superseded": "Claim {claim} is stale: work item {item} now has claim {current}.",
    "config_mode_changed": "{config} is now {mode}",
    "config_mode_unchanged": "{config} is already {mode}",
    "cpu_champion_changed": "the CPU champion of {config} has changed",
    "cpu_champion_rolled_back": (
        "rolled back {model} (models rejected: {rejected}); {restored} is now the CPU champion of "
        "{config}"
    ),
    "cpu_champion_outdated": "The CPU champion of {config} has already been replaced.",
    "dependency_cancelled": "dependency #{item} was cancelled",
    "dependency_failed": "dependency #{item} failed",
    "dependency_unsuccessful": "Cannot depend on work item {item}: its state is {state}.",
    "election_requested": "requested a leadership transfer to any other voter",
    "files_reported": "updated the file list of {node}",
    "first_promotion_rolled_back": (
        "rolled back {model} (models rejected: {rejected}); {config} has no champion"
    ),
    "fork_proof_invalid": "The events do not prove that {node} equivocated in the current stage.",
    "format_raised": "the state format is now {format}",
    "format_unchanged": "The state format is already {format}.",
    "format_unsupported": "{node} does not support state format {format}. Upgrade it first.",
    "games_already_counted": "Games {first} to {last} of run {run} have already been counted.",
    "games_already_imported": "These {config} games are already registered.",
    "games_dropped": "dropped {games} {config} games",
    "games_imported": "imported {games} {config} games",
    "games_overlap": "Games {first} to {last} of run {run} overlap shard {shard}.",
    "games_too_old": (
        "These {config} games are too old to check for duplicates. If they come from another "
        "cluster, `touch` the file and import it again."
    ),
    "games_undropped": "restored {games} dropped {config} games",
    "games_were_dropped": (
        "These games were dropped. To use them again, run `ringrift games undrop --run {run}`."
    ),
    "histogram_invalid": "Invalid match result: expected a non-empty histogram with {bins} bins.",
    "id_in_use": "The ID {member} is already in use (role {role}). Choose another ID.",
    "id_revoked": "The ID {member} has been revoked. Choose another ID.",
    "item_already_cancelled": "{kind} #{item} is already cancelled",
    "item_already_retried": "Work item {item} is already being retried as #{retry}.",
    "item_already_unrestricted": "any node can already claim {kind} #{item}",
    "item_cancelled": "cancelled {kind} #{item}",
    "item_completed": "{kind} #{item} completed",
    "item_failed": "{kind} #{item} failed permanently",
    "item_not_cancellable": "Work item {item} has already {state} and cannot be cancelled.",
    "item_not_claimed": "Claim {claim} is stale: the state of work item {item} is {state}.",
    "item_not_pending": "Work item {item} is not pending: its state is {state}.",
    "item_not_retryable": (
        "Work item {item} is {state}. Only failed or cancelled items can be retried."
    ),
    "item_queued": "queued work item #{item}",
    "item_requeued": "requeued {kind} #{item}",
    "item_timed_out": "timed out after {timeout_s} s",
    "item_unrestricted": "any node can now claim {kind} #{item}",
    "items_evicted": "archived {count} finished items",
    "key_in_use": "The key of {member} already belongs to another member.",
    "key_mismatch": "Node {node} was admitted with a different key.",
    "last_of_role": "{member} is the last {role}. Add another {role} first.",
    "lease_expired": "the lease expired",
    "lineage_restarted": "{config} continues from its champion {model}",
    "match_already_played": "{candidate} has already been evaluated against {opponent}.",
    "match_in_progress": "This match is already queued or running (#{item}).",
    "match_offset_invalid": "The next part of this match must start at opening {opening}.",
    "match_unclaimed": "it did not claim a match that was assigned to it",
    "member_admitted": "admitted {member} as {role}",
    "member_already_revoked": "{member} is already revoked",
    "member_exists": "{member} is already a member. Choose another ID.",
    "member_inactive": "{member} is unknown or has been revoked.",
    "member_not_a_node": "{member} is not a node: its role is {role}.",
    "member_revoked": "revoked {member}",
    "model_already_imported": "This model is already registered as generation {generation}.",
    "model_imported": "imported {config} generation {generation} as a candidate",
    "model_promoted": "{model} is now the champion of {config}",
    "model_published": "published {config} generation {generation}",
    "model_rolled_back": "Model {model} was rolled back.",
    "model_unchanged": "training produced the existing model {model}",
    "promotion_endorsed": "endorsed the promotion of model {model}",
    "no_certificate": "Model {model} has no certificate to endorse.",
    "evidence_file_registered": "registered evidence file {file}",
    "evidence_file_outdated": "Evidence file {file} does not hold the current verdicts.",
    "models_compacted": "moved the evidence of {count} models out of the state",
    "models_retired": "removed {count} models from the registry",
    "no_op": "no-op",
    "no_other_voter": "Cannot transfer leadership: there is no other voter.",
    "node_already_running": (
        "Node {node} is already running in another process. One of them uses a copied data "
        "directory."
    ),
    "node_departed": "{node} has left the cluster. Start it to make it a member again.",
    "node_in_quarantine": "Node {node} is quarantined; see `ringrift health`.",
    "node_left": "{node} left the cluster",
    "node_mode_changed": "node {node} is now {mode}",
    "node_mode_unchanged": "node {node} is already {mode}",
    "node_not_active": "Node {node} is {mode} and cannot claim work.",
    "node_not_admitted": "Node {node} has not been admitted. Join with a token first.",
    "node_not_quarantined": "Node {node} is not quarantined.",
    "node_quarantined": "node {node} is now quarantined",
    "node_released": "released node {node} from quarantine",
    "node_restarted_since": "{node} has restarted since boot {boot}.",
    "node_revoked": "Node {node} has been revoked.",
    "node_started": "node {node} started",
    "node_updated": "updated the record of node {node}",
    "nodes_outdated": "Upgrade or revoke these nodes first: {nodes}.",
    "not_a_node": "{node} is not a node of this cluster.",
    "not_a_voter": "{node} is not a voter; expected one of {voters}.",
    "not_ephemeral": "{node} is not an ephemeral non-voter of this cluster.",
    "nothing_to_drop": "no {config} games to drop",
    "nothing_to_retire": "no matching shards to retire",
    "nothing_to_undrop": "no dropped {config} games to restore",
    "outcome_kind_mismatch": "Invalid result for work item {item}: expected the kind {kind}.",
    "panel_in_progress": "A panel is already evaluating {model}.",
    "panel_member_invalid": "Node {node} is not an eligible member of this panel.",
    "panel_outdated": "The request does not match the current state of the panel for {model}.",
    "panel_updated": "updated the panel for {model}",
    "queue_full": "The work queue is full ({limit} pending or running items).",
    "relay_unreachable": "{relay} cannot be a relay: it does not accept inbound connections.",
    "relays_invalid": "The relays of {node} must be distinct and must not include the node itself.",
    "relays_unneeded": "Node {node} accepts inbound connections and must not use relays.",
    "report_invalid": "job returned an invalid result: {field} is {value}, expected {expected}",
    "restart_requested": "node {node} will restart",
    "retirement_scheduled": "updated the retirement schedule of {config}",
    "reusable_token_created": "created reusable token {token}",
    "role_change_invalid": "Cannot change the role of {member} from {role} to {new_role}.",
    "role_changed": "{member} now has the role {role}",
    "role_unchanged": "{member} already has the role {role}",
    "rollback_reason": "rollback of {model}: {reason}",
    "rolled_back": (
        "rolled back {model} (models rejected: {rejected}); {restored} is now the champion of "
        "{config}"
    ),
    "selfplay_model_changed": "{config} now uses {model} for self-play",
    "selfplay_model_unchanged": "{config} already uses {model} for self-play",
    "sequence_too_old": (
        "Request {seq} is older than the last {window} requests of session {session}."
    ),
    "session_boot_outdated": "{node} has a session from a boot later than {boot}.",
    "session_expired": "session {session} expired",
    "session_in_use": "Session {session} was used after entry {index}.",
    "session_not_open": "session {session} is not open",
    "session_unknown": "Session {session} is unknown or has expired. Open a new session.",
    "settings_changed": "changed cluster settings: {changes}",
    "settings_unchanged": "the cluster settings are unchanged",
    "shard_conflict": "Shard {shard} is already registered with different metadata.",
    "shard_item_mismatch": "Work item {item} ({kind}, {config}) cannot have produced this shard.",
    "shards_removed": "removed {count} shards from the index",
    "shards_retired": "retired {count} {config} shards",
    "stage_missed": "its panel finished a stage without its results",
    "state_full": "The cluster state is full ({size} of {limit} bytes).",
    "state_repaired": (
        "repaired impossible values (matches discarded: {matches}, models with reset metrics: "
        "{models}, shards removed: {shards}, work items removed: {items}, sessions closed: "
        "{sessions})"
    ),
    "task_not_retryable": "Work item {item} belongs to a panel, which continues without it.",
    "task_result_invalid": "The results do not match the tasks of the stage.",
    "test_started": "{model} is tested for the title {title}",
    "timing_changed": "the timing profile is now {timing}",
    "timing_unchanged": "the timing profile is already {timing}",
    "token_absent": "token {token} does not exist",
    "token_created": "created single-use {role} token {token}",
    "token_exists": "Token {token} already exists.",
    "token_invalid": "The token is unknown, expired or revoked.",
    "token_member_mismatch": "The token was not issued for {member}.",
    "token_removed": "token {token} is no longer valid",
    "token_role_invalid": "Only tokens for the role node can be reusable or ephemeral.",
    "token_role_mismatch": (
        "{member} has the role {role}, but the token is for the role {token_role}."
    ),
    "token_used": "The token has already been used.",
    "too_few_voter_relays": "At least {count} relays of {node} must be voters.",
    "too_many_items": "Too many work items are stored (the limit is {limit}).",
    "too_many_members": "The cluster has reached its limit of {limit} members.",
    "too_many_models": "The model registry is full ({limit} models).",
    "too_many_pending": "Too many pending {kind} items (the limit is {limit}).",
    "too_many_sessions": "Too many open sessions (the limit is {limit}).",
    "too_many_settings": "Too many cluster settings (the limit is {limit}).",
    "too_many_shards": "The shard index is full ({limit} shards).",
    "too_many_tokens": "Too many tokens (the limit is {limit}). Revoke unused tokens first.",
    "trainer_failed_check": "it was trained on {node}, which then failed the known-answer check",
    "training_in_progress": "{config} already has an open training job (#{item}).",
    "transfer_requested": "requested a leadership transfer to {node}",
    "unknown_config": "Configuration {config} is not enabled in this cluster.",
    "unknown_dependency": "Unknown dependency: work item {item}.",
    "unknown_item": "Unknown work item {item}; it may have been archived.",
    "unknown_member": "{member} is not a cluster member.",
    "unknown_model": "Unknown {config} model {model}.",
    "unknown_node": "Node {node} is not a member.",
    "unknown_shard": "Unknown {config} shard {shard}.",
    "unknown_target": "Target {node} is not a node of this cluster.",
    "value_invalid": "Invalid value: {field} is {value}, expected {expected}.",
    "verdict_exists": "{model} already has a verdict.",
    "verdict_not_a_rejection": "Cannot reject {model} with a verdict that promotes it.",
    "verdict_outdated": "{model} was not evaluated against the current champion.",
    "verdict_recorded": "marked {model} as {decision}",
    "vote_invalid": "The vote on {model} is not signed by an eligible member of its panel.",
    "voter_not_revocable": "{member} is a voter. Change its role to node before revoking it.",
    "voters_changed": "the voters are now {voters}",
    "voters_missing": "Invalid membership change: the entry lists no voters.",
}
