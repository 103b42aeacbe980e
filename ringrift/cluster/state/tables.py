"""The set of all tables, and their invariants.

No command can violate these assertions. Each row is checked only against rows that precede it in a
snapshot, so checks can run during loading. `check_tables` then verifies the small tables, indexes
and totals.
"""

from dataclasses import dataclass
from typing import NamedTuple

from ringrift.cluster.state.audit import MAX_TEXT, Audit, AuditLine
from ringrift.cluster.state.failures import Failures
from ringrift.cluster.state.members import Members
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.models import MAX_MATCHES, MAX_MODELS, ConfigRow, Configs, Model, Models
from ringrift.cluster.state.panels import Panels
from ringrift.cluster.state.parameters import ParameterTable
from ringrift.cluster.state.passed_checks import PassedChecks
from ringrift.cluster.state.queue import WorkQueue
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.sessions import MAX_SESSIONS, Sessions, check_session
from ringrift.cluster.state.shards import Shard, Shards
from ringrift.cluster.state.shared_settings import SharedSettings
from ringrift.cluster.state.tallies import MAX_DECIDED_TESTS, Tallies
from ringrift.cluster.state.tokens import MAX_TOKENS, Tokens
from ringrift.cluster.state.work import Item
from ringrift.wire.raft import Voters


class Tables(NamedTuple):
    """All tables of the state. A table precedes the tables that refer to it."""

    parameters: ParameterTable
    members: Members
    tokens: Tokens
    sessions: Sessions
    models: Models
    shards: Shards
    configs: Configs
    work: WorkQueue
    audit: Audit
    settings: SharedSettings
    panels: Panels
    tallies: Tallies
    failures: Failures
    passed_checks: PassedChecks

    @staticmethod
    def empty() -> Tables:
        parameters = ParameterTable()
        return Tables(
            parameters, Members(), Tokens(), Sessions(), Models(), Shards(), Configs(),
            WorkQueue(parameters.store), Audit(), SharedSettings(parameters), Panels(), Tallies(),
            Failures(parameters), PassedChecks(),
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class LogPosition:
    """The context of the log entry being applied.

    Attributes:
        at_ms: The proposer's wall-clock time, which is stored but never used in decisions.
        voters: The new voters, if the entry changes them.
        current_voters: The voters before this entry.
        owner: The session's owner, or "" without a session.
    """

    index: int
    at_ms: int
    voters: Voters | None
    current_voters: Voters
    owner: str


def validate_model(tables: Tables, config: str, sha256: str) -> Refused | None:
    """Return a refusal unless the model is registered for this configuration."""
    model = tables.models.rows.get(sha256)
    if model is None or model.config != config:
        return Refused.of("unknown_model", config=config, model=sha256[:12])
    return None


def validate_usable_model(tables: Tables, config: str, sha256: str) -> Refused | None:
    """Return why a model cannot be the self-play model or training parent, or None if it can."""
    refused = validate_model(tables, config, sha256)
    if refused is None and tables.models.rows[sha256].rolled_back:
        return Refused.of("model_rolled_back", model=sha256[:12])
    return refused


def check_row(tables: Tables, row: object) -> None:
    """Assert the invariants of one inserted row of a large table."""
    match row:
        case Shard():
            tables.shards.check_row(row)
        case Model():
            assert len(tables.models.rows) <= MAX_MODELS
            assert len(row.matches) <= MAX_MATCHES, row
        case Item():
            _check_item(tables, row)
        case AuditLine():
            assert len(row.action) <= MAX_TEXT, row
            assert isinstance(row.result, Message) or len(row.result) <= MAX_TEXT, row
        case _:
            pass


def _check_item(tables: Tables, row: Item) -> None:
    tables.work.check_row(row)
    assert row.config in tables.configs.rows, row
    if row.state == "claimed":
        assert row.claim is not None, row
        member = tables.members.rows.get(row.claim.node)
        assert member is not None and member.is_node and member.boot == row.claim.boot, row
    if row.state == "pending" and row.target is not None:
        target = tables.members.rows.get(row.target)
        assert target is not None and target.is_node, row


def check_tables(tables: Tables, index: int) -> None:
    """Assert the invariants of the small tables, indexes and totals at log index `index`."""
    tables.parameters.check()
    for member in tables.members.rows.values():
        tables.members.check(member)
    assert len(tables.tokens.rows) <= MAX_TOKENS
    assert len(tables.sessions.rows) <= MAX_SESSIONS
    for session in tables.sessions.rows.values():
        check_session(session, index)
    tables.shards.check_totals()
    for config in tables.configs.rows.values():
        _check_config(tables, config)
    tables.work.check()
    tables.audit.check()
    for candidate in (*tables.panels.rows, *tables.tallies.rows):
        model = tables.models.rows.get(candidate)
        assert model is not None and model.verdict is None, candidate
    assert tables.models.title_tests.keys() <= tables.models.rows.keys()
    assert tables.failures.rows.keys() <= tables.members.rows.keys()
    assert tables.passed_checks.rows.keys() <= tables.members.rows.keys()
    assert len(tables.tallies.decided) <= MAX_DECIDED_TESTS


def _check_config(tables: Tables, row: ConfigRow) -> None:
    for sha256 in (
        row.generator,
        row.champion,
        row.cpu_generator or None,
        row.cpu_champion or None,
    ):
        model = None if sha256 is None else tables.models.rows.get(sha256)
        assert sha256 is None or (model is not None and model.config == row.name), row
    assert row.games_fitted <= tables.shards.totals_for(row.name).games, row
