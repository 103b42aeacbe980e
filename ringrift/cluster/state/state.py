"""The cluster state: tables that change only through `apply`, one log entry at a time.

Rows are immutable, but tables can change at any `await`. Commonly read attributes:

    state.index, state.term           The last applied entry
    state.voters                      Voter IDs; empty before the first membership entry
    state.parameters.current          Timing profile and state format
    state.members.rows[id]            Member: role, key, latest boot, desired mode
    state.tokens.rows[sha256]         Token: role, lifetime, usage
    state.configs.rows[config]        ConfigRow: mode, self-play model, champion
    state.work.rows[item]             Item: payload, state, claim, attempts, outcome
    state.work.pending(), .claimed()  Unfinished items
    state.models.rows[sha256]         Model: training metrics, matches, verdict
    state.models.for_config(config)   Models, oldest first
    state.models.title_tests[sha256]  The titles for which a model was tested, with their holders
    state.panels.rows[sha256]         Panel: the members, stages and votes for a candidate
    state.tallies.rows[sha256]        UncertifiedTest: each node's results for a candidate
    state.failures.rows[id]           A node's consecutive job failures, by kind
    state.passed_checks.rows[id]      A node's latest pass of the known-answer check
    state.shards.rows[sha256]         Shard
    state.shards.totals_for(config)   Totals: shards, games, decisions, samples, moves, bytes
    state.sessions.rows[session]      Session
    state.settings.rows[name]         SharedSetting
    state.audit.after(index)          Audit records after a log index
    state.marks                       Digests at recent multiples of MARK_EVERY, by log index
"""

from collections.abc import Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from typing import Any, Literal

from msgspec.structs import replace

from ringrift.cluster.state import (
    apply_checks,
    apply_claims,
    apply_evidence,
    apply_files,
    apply_members,
    apply_models,
    apply_panels,
    apply_quarantine,
    apply_results,
    apply_work,
    files,
    titles,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state import tables as checks
from ringrift.cluster.state.apply_claims import build_claimant, find_rejection
from ringrift.cluster.state.audit import AuditLine
from ringrift.cluster.state.features import Features
from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.formats import CHECKED_REPORTS, MIN_WORKING_FORMAT, REPLICA_TRACKING
from ringrift.cluster.state.models import Model, Status
from ringrift.cluster.state.reports import check_request
from ringrift.cluster.state.results import (
    Applied,
    Done,
    Effect,
    Refused,
    Result,
    SessionLost,
    format_result_message,
)
from ringrift.cluster.state.sessions import CachedResult
from ringrift.cluster.state.snapshot import (
    Loader,
    RaftPosition,
    compute_digest,
    copy_tables,
    dump,
    tables_by_name,
)
from ringrift.cluster.state.table import Table
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.tallies import Tally
from ringrift.cluster.state.work import Kind, live_item_limit
from ringrift.wire.raft import NO_SESSION, Entry, Voters

TRANSITIONS: dict[type[c.Command], Callable[[Tables, Any, LogPosition], Effect]] = {
    c.NoOp: apply_members.no_op,
    c.ChangeVoters: apply_members.change_voters,
    c.OpenSession: apply_members.open_session,
    c.ExpireSession: apply_members.expire_session,
    c.JoinMember: apply_members.join_member,
    c.CreateToken: apply_members.create_token,
    c.ExpireToken: apply_members.expire_token,
    c.AdmitMember: apply_members.admit_member,
    c.RevokeMember: apply_members.revoke_member,
    c.ChangeRole: apply_members.change_role,
    c.SetTiming: apply_members.set_timing,
    c.ShareSettings: apply_members.share_settings,
    c.TransferLeadership: apply_members.transfer_leadership,
    c.RaiseFormat: apply_members.raise_format,
    c.SetNodeMode: apply_members.set_node_mode,
    c.RestartNode: apply_members.restart_node,
    c.ResetCircuits: apply_members.reset_circuits,
    c.SetConfigMode: apply_members.set_config_mode,
    c.AddWork: apply_work.add_work,
    c.RetryWork: apply_work.retry_work,
    c.ClaimWork: apply_claims.claim_work,
    c.CompleteWork: apply_results.complete_work,
    c.ReturnWork: apply_work.return_work,
    c.FailWork: apply_work.fail_work,
    c.ExpireClaim: apply_work.expire_claim,
    c.ReapClaim: apply_work.reap_claim,
    c.ReleaseWork: apply_work.release_work,
    c.CancelWork: apply_work.cancel_work,
    c.EvictWork: apply_work.evict_work,
    c.RegisterShard: apply_files.register_shard,
    c.ForgetShards: apply_files.forget_shards,
    c.RetireShards: apply_files.retire_shards,
    c.RetireModels: apply_files.retire_models,
    c.EndorsePromotion: apply_evidence.endorse_promotion,
    c.RegisterEvidenceFile: apply_evidence.register_evidence_file,
    c.CompactModels: apply_evidence.compact_models,
    c.ReportFiles: apply_files.report_files,
    c.SetGenerator: apply_models.set_generator,
    c.StartTest: apply_models.start_test,
    c.Promote: apply_models.promote,
    c.Reject: apply_models.reject,
    c.SetChampion: apply_models.set_champion,
    c.SetCpuChampion: apply_models.set_cpu_champion,
    c.ImportGames: apply_files.import_games,
    c.ImportNetwork: apply_files.import_model,
    c.LeaveCluster: apply_members.leave_cluster,
    c.RollBack: apply_models.roll_back,
    c.DropGames: apply_files.drop_games,
    c.UndropGames: apply_files.undrop_games,
    c.ScheduleRetirement: apply_files.schedule_retirement,
    c.OpenPanel: apply_panels.open_panel,
    c.StartStage: apply_panels.start_stage,
    c.ConfirmStage: apply_panels.confirm_stage,
    c.ProposePromotion: apply_panels.propose_promotion,
    c.CastVote: apply_panels.cast_vote,
    c.AbandonPanel: apply_panels.abandon_panel,
    c.RefillSeats: apply_panels.refill_seats,
    c.FailAudit: apply_quarantine.fail_audit,
    c.ReportFork: apply_quarantine.report_fork,
    c.RecordAction: apply_members.record_action,
    c.ReleaseNode: apply_quarantine.release_node,
    c.PassCheck: apply_checks.pass_check,
    c.FailCheck: apply_checks.fail_check,
}


MAX_STATE_BYTES = 32 * 1024 * 1024
"""Limit on the total encoded row size. New data is refused `RESERVE_BYTES` below it."""
RESERVE_BYTES = 4 * 1024 * 1024
"""Headroom for writes that are never refused: results, audit records, completions, verdicts."""

MARK_EVERY = 1_000
"""Interval, in log entries, at which nodes compare digests to detect divergence."""
MAX_MARKS = 64
"""Number of digests kept, which covers ten seconds at 6,000 entries per second."""

_GROWTH_COMMANDS = (
    c.AddWork, c.RetryWork, c.RegisterShard, c.CreateToken, c.AdmitMember, c.ImportGames,
    c.ImportNetwork,
)  # fmt: skip
_WITHOUT_SESSION = (c.NoOp, c.OpenSession)


class ClusterState:
    """The replicated state after applying the log up to `index`."""

    def __init__(self, tables: Tables | None = None) -> None:
        self.index: int = 0
        self.term: int = 0
        self.voters: Voters = ()
        self.marks: dict[int, str] = {}
        self._tables = t = tables or Tables.empty()
        self.parameters, self.members, self.tokens = t.parameters, t.members, t.tokens
        self.sessions, self.models, self.shards = t.sessions, t.models, t.shards
        self.configs, self.work, self.audit = t.configs, t.work, t.audit
        self.settings, self.panels = t.settings, t.panels
        self.tallies = t.tallies
        self.failures = t.failures
        self.passed_checks = t.passed_checks
        # Cached per log index, because several controllers need it in each round.
        self._available_models: tuple[int, dict[frozenset[str], AbstractSet[str]]] = (-1, {})

    def apply(self, entry: Entry) -> Applied:
        """Apply the next log entry deterministically. Invalid requests produce `Refused`.

        After either exception the state is unchanged, and the node must stop applying entries.

        Raises:
            CommandError: This version cannot decode the command.
            FormatError: The entry upgrades to a format that this version does not support.
        """
        assert entry.index == self.index + 1, (entry.index, self.index)
        assert entry.term >= self.term, (entry.term, self.term)
        command = c.decode_command(entry.command)
        assert entry.voters is None or isinstance(command, c.ChangeVoters), entry.index
        cached = self._lookup_result(entry, command)
        if cached is None:
            first_index, effect = entry.index, self._run(entry, command)
        else:
            first_index, effect = cached.index, Effect(self._to_stored_result(cached.result))
        self.index, self.term = entry.index, entry.term
        if entry.voters is not None:
            # Raft adopted these voters when it appended the entry, even if the command is skipped.
            self.voters = entry.voters
        if self.index % MARK_EVERY == 0:
            self.marks[self.index] = self.digest()
            self.marks.pop(self.index - MAX_MARKS * MARK_EVERY, None)
        return Applied(entry, first_index, effect.result, effect.events)

    def _lookup_result(self, entry: Entry, command: c.Command) -> CachedResult | None:
        """Return the result for a duplicate entry or a lost session, or None if it must run."""
        if _is_sessionless(entry, command):
            return None
        kept = self.sessions.lookup(entry.session, entry.seq)
        return CachedResult(entry.seq, entry.index, kept) if isinstance(kept, SessionLost) else kept

    def _run(self, entry: Entry, command: c.Command) -> Effect:
        session = self.sessions.rows.get(entry.session)
        owner = "" if session is None else session.owner
        position = LogPosition(entry.index, entry.at_ms, entry.voters, self.voters, owner)
        refused = self._check_admission(command)
        effect = (
            TRANSITIONS[type(command)](self._tables, command, position)
            if refused is None
            else Effect(refused)
        )
        effect = Effect(self._to_stored_result(effect.result), effect.events)
        actor = c.audit_actor(command)
        if actor is not None:
            outcome = self.parameters.store(format_result_message(effect.result))
            line = AuditLine(
                entry.at_ms,
                actor,
                c.describe_command(command),
                outcome,
                isinstance(effect.result, Refused),
            )
            self.audit.record(entry.index, line)
        if not _is_sessionless(entry, command):
            self.sessions.cache_result(entry.session, entry.seq, entry.index, effect.result)
        return effect

    def _to_stored_result(self, result: Result) -> Result:
        """Return a result in the representation that the active state format stores."""
        if isinstance(result, Done | Refused | SessionLost):
            return replace(result, message=self.parameters.store(result.message))
        return result

    def _check_admission(self, command: c.Command) -> Refused | None:
        """Return a refusal if the actor is unauthorized, the state full or a value impossible."""
        row = self.members.rows.get(c.audit_actor(command) or "")
        if row is not None and row.revoked is not None:
            return Refused.of("caller_revoked", member=row.id)
        if row is not None and row.role == "viewer":
            return Refused.of("caller_read_only", member=row.id)
        if self.full and isinstance(command, _GROWTH_COMMANDS):
            return Refused.of("state_full", size=self.size_bytes, limit=MAX_STATE_BYTES)
        if self.parameters.current.format >= CHECKED_REPORTS and (
            violation := check_request(command, self.parameters.current.format)
        ):
            return violation.refusal
        return None

    def tables(self) -> dict[str, Table[Any, Any]]:
        """Return every table by name."""
        return tables_by_name(self._tables)

    @property
    def size_bytes(self) -> int:
        """The total encoded size of all rows."""
        return sum(table.bytes for table in self.tables().values())

    @property
    def full(self) -> bool:
        """Whether commands that add data are being refused."""
        return self.size_bytes > MAX_STATE_BYTES - RESERVE_BYTES

    def digest(self) -> str:
        """Return the state's SHA-256 hex digest, computed from the tables' running sums."""
        return compute_digest(self._tables, self._raft_position())

    def snapshot(self, cluster_id: str) -> Iterator[bytes]:
        """Capture the current state and return its lazily encoded chunks."""
        # Rows are immutable, so later entries cannot affect the shallow copies.
        copied = copy_tables(self._tables)
        return dump(
            copied, self.parameters.current.format, cluster_id, self._raft_position(), self.digest()
        )

    @staticmethod
    def from_snapshot(loader: Loader) -> ClusterState:
        """Build the state from a loader. Raise `SnapshotError` if the snapshot is incomplete."""
        head, tables = loader.finish()
        state = ClusterState(tables)
        state.index, state.term, state.voters = head.index, head.term, head.voters
        return state

    def _raft_position(self) -> RaftPosition:
        return RaftPosition(self.index, self.term, self.voters)

    def check(self) -> None:
        """Assert all table invariants, which takes a full pass over the rows.

        Restored states are already checked during loading, and replicas compare digests.
        """
        for table in self.tables().values():
            for row in table.values():
                checks.check_row(self._tables, row)
        checks.check_tables(self._tables, self.index)

    def filter_claimable_kinds(
        self, node: str, kinds: Iterable[Kind], skip: Iterable[tuple[Kind, str]] = ()
    ) -> tuple[Kind, ...]:
        """Return the subset of `kinds` for which the node could claim an item now.

        Items of the (kind, configuration) pairs in `skip` are ignored.
        """
        kinds, member = tuple(kinds), self.members.rows.get(node)
        if member is None or not member.is_schedulable:
            return ()
        claimant, found = build_claimant(self._tables, member, kinds, set(skip)), set[Kind]()
        for item in self.work.pending():
            if item.kind not in found and find_rejection(self._tables, claimant, item) is None:
                found.add(item.kind)
                if len(found) == len(kinds):
                    break
        return tuple(kind for kind in kinds if kind in found)

    def node_mode(self, node: str) -> Literal["active", "draining", "drained"]:
        """Return a node's mode. A draining node is "drained" once it holds no claims."""
        member = self.members.rows[node]
        if member.mode == "active":
            return "active"
        busy = any(True for _ in self.work.claimed_by(node))
        return "draining" if busy else "drained"

    @property
    def features(self) -> Features:
        """The features of the active state format."""
        return Features(self.parameters.current.format)

    @property
    def can_work(self) -> bool:
        """Whether the state format is one in which this release schedules and runs jobs."""
        return self.parameters.current.format >= MIN_WORKING_FORMAT

    @property
    def shared_features(self) -> Features:
        """The active features that every node supports. Messages between nodes use only these.

        A node that missed the upgrade must still be able to decode messages to learn about it.
        """
        return Features(
            min(self.parameters.current.format, self.members.common_format(self.voters))
        )

    @property
    def expected_features(self) -> Features:
        """The features that are active, or soon will be because every node supports them."""
        return Features(
            max(self.parameters.current.format, self.members.common_format(self.voters))
        )

    @property
    def live_item_capacity(self) -> int:
        """The number of work items that can still be added."""
        return live_item_limit(self.parameters.current.format) - self.work.live_count

    def needed_files(self) -> Iterator[NeededFile]:
        """Iterate over the files that the cluster still needs, with their holders."""
        return files.iter_needed_files(self._tables)

    def list_models_in_use(self) -> list[Model]:
        """Return the models whose weights the cluster still needs."""
        return files.find_models_in_use(self._tables)[0]

    def list_served_models(self) -> list[Model]:
        """Return the current and former champions."""
        return files.list_served_models(self._tables)

    def available_models(self, unreachable: AbstractSet[str]) -> AbstractSet[str]:
        """Return the hashes of retained models that have a reachable replica."""
        if self.parameters.current.format < REPLICA_TRACKING:
            return self.models.rows.keys()
        if self._available_models[0] != self.index:
            self._available_models = (self.index, {})
        cache, key = self._available_models[1], frozenset(unreachable)
        if key not in cache:
            kept, _ = files.find_models_in_use(self._tables)
            cache[key] = {
                retained.sha256
                for retained in kept
                if self.has_reachable_holder(retained.holders, unreachable)
            }
        return cache[key]

    def has_reachable_holder(self, holders: Iterable[str], unreachable: AbstractSet[str]) -> bool:
        """Return whether any holder is a reachable node of the cluster.

        Always true before format 3, when replicas were not tracked.
        """
        if self.parameters.current.format < REPLICA_TRACKING:
            return True
        rows = self.members.rows
        return any(h not in unreachable and h in rows and rows[h].is_node for h in holders)

    def list_tallies(self, model: Model) -> tuple[Tally, ...]:
        """Return each evaluator's results in a model's test against the champion, if known."""
        if model.verdict is None:
            return apply_panels.collect_tallies(self._tables, model.sha256)
        if (test := self.tallies.decided.get(model.sha256)) is not None:
            return test.tallies
        evidence = model.verdict.evidence
        return apply_panels.tally_evidence(evidence) if evidence else ()

    def needs_gpu(self, model: Model) -> bool:
        """Return whether only GPU nodes should play a model."""
        return titles.needs_gpu(self._tables, model)

    def find_restored_champion(self, config: str) -> str | None:
        """Return the model that a rollback of the champion would put in its place, if any."""
        row = self.configs.rows[config]
        previous = self.models.champion_before(row)
        if row.champion is None:
            return None if previous is None else previous.sha256
        champion = self.models.rows[row.champion]
        rollback = titles.plan_rollback(self._tables, champion, titles.CHAMPION, previous)
        return rollback.titles[titles.CHAMPION].holder

    def model_status(self, model: Model) -> Status:
        """Return a model's status. "champion" takes precedence over "generator".

        "retired" covers former champions and candidates that were left undecided.
        """
        row = self.configs.rows[model.config]
        if row.champion == model.sha256:
            return "champion"
        if model.sha256 in (row.generator, row.cpu_generator):
            return "generator"
        if model.verdict is None:
            return "candidate"
        return "rejected" if model.verdict.decision == "rejected" else "retired"


def _is_sessionless(entry: Entry, command: c.Command) -> bool:
    if isinstance(command, c.ChangeVoters):
        return entry.session == NO_SESSION
    return isinstance(command, _WITHOUT_SESSION)
