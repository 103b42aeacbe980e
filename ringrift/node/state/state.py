"""The cluster state: tables that only `apply` changes, one entry after the other.

Reading (all rows are frozen structs; take what you need between two awaits):

    state.index, state.term             the last applied entry
    state.voters                        ids of those whose majority decides; () before any are named
    state.charter.agreed                Agreed: timing, format
    state.members.rows[id]              Member: role, key, revoked, life, mode, generations
    state.node_mode(node)               "active", "draining", or "drained" (no claim left)
    state.tokens.rows[sha256]           Token: role, lifetime, who used it
    state.configs.rows[config]          ConfigRow: mode, generation, generator, champion
    state.work.rows[item]               Item: payload, state, claim, attempts, outcome
    state.work.pending() / .claimed()   live items, in claim order / by id; .of(node): its claims
    state.claimable(node, kinds)        of which kinds a claim would bring something now
    state.why_not(node, item)           why a node cannot claim an item
    state.models.rows[sha256]           Model: training figures, matches, verdict
    state.models.of(config)             oldest generation first
    state.model_status(model)           "champion", "generator", "candidate", "rejected", "retired"
    state.shards.rows[sha256]           Shard
    state.shards.of(config)             Totals: shards, games, decisions, full_rows, steps, bytes
    state.needed_files()                files that work may still read, and who has them
    state.sessions.rows[session]        Session
    state.settings.rows[name]           SharedSetting: a value that every leader goes by
    state.audit.after(index)            AuditLines: what operators did since an entry
    state.size_bytes, state.full        how long all rows are; whether nothing more is taken in
    state.digest()                      sha256 over everything, equal on every replica at one index
    state.marks                         digests at the last multiples of MARK_EVERY, by index
"""

from collections.abc import Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from typing import Any, Literal

from msgspec.structs import replace

from ringrift.node.state import apply_files, apply_members, apply_models, apply_work, files
from ringrift.node.state import commands as c
from ringrift.node.state import tables as checks
from ringrift.node.state.apply_work import Rejection, build_claimant, find_rejection
from ringrift.node.state.charter import AuditLine, CachedResult
from ringrift.node.state.files import NeededFile
from ringrift.node.state.formats import REPLICA_TRACKING
from ringrift.node.state.models import Model, Status
from ringrift.node.state.results import (
    Applied,
    Done,
    Effect,
    Refused,
    Result,
    SessionLost,
    result_message,
)
from ringrift.node.state.snapshot import (
    Loader,
    RaftPosition,
    compute_digest,
    copy_tables,
    dump,
    tables_by_name,
)
from ringrift.node.state.table import Table
from ringrift.node.state.tables import LogPosition, Tables
from ringrift.node.state.work import Item, Kind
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
    c.ClaimWork: apply_work.claim_work,
    c.CompleteWork: apply_work.complete_work,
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
    c.ReportFiles: apply_files.report_files,
    c.SetGenerator: apply_models.set_generator,
    c.Promote: apply_models.promote,
    c.Reject: apply_models.reject,
    c.SetChampion: apply_models.set_champion,
    c.ImportGames: apply_files.import_games,
    c.ImportNetwork: apply_files.import_model,
    c.LeaveCluster: apply_members.leave_cluster,
    c.RollBack: apply_models.roll_back,
    c.DropGames: apply_files.drop_games,
    c.UndropGames: apply_files.undrop_games,
    c.ScheduleRetirement: apply_files.schedule_retirement,
}


MAX_STATE_BYTES = 32 * 1024 * 1024
"""Longest the rows may be, all together; what may grow stops `RESERVE_BYTES` before that."""
RESERVE_BYTES = 4 * 1024 * 1024
"""For what is never refused for want of room: results, audit, ends of work, verdicts."""

MARK_EVERY = 1_000
"""Nodes compare their digests at every so many entries, to notice a copy that differs."""
MAX_MARKS = 64
"""Of a load that decides 6,000 entries a second, these are the last ten seconds."""

_GROWING = (
    c.AddWork, c.RetryWork, c.RegisterShard, c.CreateToken, c.AdmitMember, c.ImportGames,
    c.ImportNetwork,
)  # fmt: skip
_WITHOUT_SESSION = (c.NoOp, c.OpenSession)


class ClusterState:
    """What the cluster decided up to entry `index`."""

    def __init__(self, tables: Tables | None = None) -> None:
        self.index: int = 0
        self.term: int = 0
        self.voters: Voters = ()
        self.marks: dict[int, str] = {}
        self._tables = t = tables or Tables.empty()
        self.charter, self.members, self.tokens = t.charter, t.members, t.tokens
        self.sessions, self.models, self.shards = t.sessions, t.models, t.shards
        self.configs, self.work, self.audit = t.configs, t.work, t.audit
        self.settings = t.settings
        # What several controllers ask in one round, as it was at an entry.
        self._at_hand: tuple[int, dict[frozenset[str], AbstractSet[str]]] = (-1, {})

    def apply(self, entry: Entry) -> Applied:
        """Apply the entry after `index`; deterministic, and never an exception for bad wishes.

        Raises CommandError, with nothing changed, when the entry holds a command this version does
        not know, or FormatError when it begins a format of which that is so: the node must stop
        applying then.
        """
        assert entry.index == self.index + 1, (entry.index, self.index)
        assert entry.term >= self.term, (entry.term, self.term)
        command = c.decode_command(entry.command)
        assert entry.voters is None or isinstance(command, c.ChangeVoters), entry.index
        earlier = self._earlier(entry, command)
        if earlier is None:
            first_index, effect = entry.index, self._run(entry, command)
        else:
            first_index, effect = earlier.index, Effect(self._stored(earlier.result))
        self.index, self.term = entry.index, entry.term
        if entry.voters is not None:
            # Even when the command does not run: consensus obeyed the entry once it was logged.
            self.voters = entry.voters
        if self.index % MARK_EVERY == 0:
            self.marks[self.index] = self.digest()
            self.marks.pop(self.index - MAX_MARKS * MARK_EVERY, None)
        return Applied(entry, first_index, effect.result, effect.events)

    def _earlier(self, entry: Entry, command: c.Command) -> CachedResult | None:
        """The answer to an entry that must not run: it ran before, or its session is gone."""
        if _needs_no_session(entry, command):
            return None
        kept = self.sessions.lookup(entry.session, entry.seq)
        return CachedResult(entry.seq, entry.index, kept) if isinstance(kept, SessionLost) else kept

    def _run(self, entry: Entry, command: c.Command) -> Effect:
        session = self.sessions.rows.get(entry.session)
        owner = "" if session is None else session.owner
        place = LogPosition(entry.index, entry.at_ms, entry.voters, self.voters, owner)
        refused = self._turned_away(command)
        effect = (
            TRANSITIONS[type(command)](self._tables, command, place)
            if refused is None
            else Effect(refused)
        )
        effect = Effect(self._stored(effect.result), effect.events)
        actor = c.audit_actor(command)
        if actor is not None:
            outcome = self.charter.store(result_message(effect.result))
            line = AuditLine(
                entry.at_ms,
                actor,
                c.describe_command(command),
                outcome,
                isinstance(effect.result, Refused),
            )
            self.audit.record(entry.index, line)
        if not _needs_no_session(entry, command):
            self.sessions.cache_result(entry.session, entry.seq, entry.index, effect.result)
        return effect

    def _stored(self, result: Result) -> Result:
        """Return a result in the representation that the active state format stores."""
        if isinstance(result, Done | Refused | SessionLost):
            return replace(result, message=self.charter.store(result.message))
        return result

    def _turned_away(self, command: c.Command) -> Refused | None:
        """Why a command does not run whatever it is about: who asks, or no room is left."""
        row = self.members.rows.get(c.audit_actor(command) or "")
        if row is not None and row.revoked is not None:
            return Refused.of("caller_revoked", member=row.id)
        if row is not None and row.role == "viewer":
            return Refused.of("caller_read_only", member=row.id)
        if self.full and isinstance(command, _GROWING):
            return Refused.of("state_full", size=self.size_bytes, limit=MAX_STATE_BYTES)
        return None

    def tables(self) -> dict[str, Table[Any, Any]]:
        """The rows of every table by its name."""
        return tables_by_name(self._tables)

    @property
    def size_bytes(self) -> int:
        """The length of all rows, as a snapshot has them."""
        return sum(table.bytes for table in self.tables().values())

    @property
    def full(self) -> bool:
        """Whether nothing more is taken in until something leaves."""
        return self.size_bytes > MAX_STATE_BYTES - RESERVE_BYTES

    def digest(self) -> str:
        """sha256 (hex) over the canonical encoding of every table, from sums that they keep."""
        return compute_digest(self._tables, self._moment())

    def snapshot(self, cluster_id: str) -> Iterator[bytes]:
        """The state as of this call in chunks (see `snapshot.py`), encoded as they are taken."""
        # Rows are frozen, so shallow copies stay as they are now.
        copied = copy_tables(self._tables)
        return dump(copied, self.charter.current.format, cluster_id, self._moment(), self.digest())

    @staticmethod
    def from_snapshot(loader: Loader) -> "ClusterState":
        """The state of a snapshot whose chunks the loader was fed; raises SnapshotError."""
        head, tables = loader.finish()
        state = ClusterState(tables)
        state.index, state.term, state.voters = head.index, head.term, head.voters
        return state

    def _moment(self) -> RaftPosition:
        return RaftPosition(self.index, self.term, self.voters)

    def check(self) -> None:
        """Assert what must hold between and inside the tables; costs a pass over the rows.

        A restored state was checked while it was read; replicas compare their digests.
        """
        for table in self.tables().values():
            for row in table.values():
                checks.check_row(self._tables, row)
        checks.check_tables(self._tables, self.index)

    def claimable(self, node: str, kinds: Iterable[Kind]) -> tuple[Kind, ...]:
        """The kinds of these of which a claim by a node would bring something now."""
        kinds, member = tuple(kinds), self.members.rows.get(node)
        if member is None or not member.is_schedulable:
            return ()
        asking, found = build_claimant(self._tables, member, kinds), set[Kind]()
        for item in self.work.pending():
            if item.kind not in found and find_rejection(self._tables, asking, item) is None:
                found.add(item.kind)
                if len(found) == len(kinds):
                    break
        return tuple(kind for kind in kinds if kind in found)

    def claim_rejection(self, node: str, item: Item) -> Rejection | None:
        """Why a node could not claim a pending item now; None when it could, given a slot."""
        member = self.members.rows[node]
        return find_rejection(
            self._tables, build_claimant(self._tables, member, (item.kind,)), item
        )

    def node_mode(self, node: str) -> Literal["active", "draining", "drained"]:
        """What is wanted of a node, and whether a drain is done: no live claim is its own."""
        member = self.members.rows[node]
        if member.mode == "active":
            return "active"
        busy = any(True for _ in self.work.claimed_by(node))
        return "draining" if busy else "drained"

    def all_nodes_support(self, agreed: int) -> bool:
        """Whether a format was agreed on, and all nodes read what is told from it on: one that was
        away when it was raised must still be able to hear that it was."""
        raised = self.charter.current.format >= agreed
        return raised and not self.members.outdated_nodes(agreed, self.voters)

    def needed_files(self) -> Iterator[NeededFile]:
        """The files that work may still read, and who has each."""
        return files.iter_needed_files(self._tables)

    def available_models(self, away: AbstractSet[str]) -> AbstractSet[str]:
        """The networks that are kept, and can be had although some nodes are `away`."""
        if self.charter.current.format < REPLICA_TRACKING:
            return self.models.rows.keys()
        if self._at_hand[0] != self.index:
            self._at_hand = (self.index, {})
        known, key = self._at_hand[1], frozenset(away)
        if key not in known:
            kept, _ = files.models_in_use(self._tables)
            known[key] = {it.sha256 for it in kept if self.has_reachable_holder(it.holders, away)}
        return known[key]

    def has_reachable_holder(self, holders: Iterable[str], away: AbstractSet[str]) -> bool:
        """Whether one of those who have a file belongs to the cluster and is not `away`.

        Before format 3 not all who have one have said so, and nothing is held to be lost.
        """
        if self.charter.current.format < REPLICA_TRACKING:
            return True
        rows = self.members.rows
        return any(h not in away and h in rows and rows[h].is_node for h in holders)

    def model_status(self, model: Model) -> Status:
        """How a model stands now; champion before generator when it is both.

        "retired" is a champion that was replaced, or a candidate that was never judged.
        """
        row = self.configs.rows[model.config]
        if row.champion == model.sha256:
            return "champion"
        if row.generator == model.sha256:
            return "generator"
        if model.verdict is None:
            return "candidate"
        return "rejected" if model.verdict.decision == "rejected" else "retired"


def _needs_no_session(entry: Entry, command: c.Command) -> bool:
    if isinstance(command, c.ChangeVoters):
        return entry.session == NO_SESSION
    return isinstance(command, _WITHOUT_SESSION)
