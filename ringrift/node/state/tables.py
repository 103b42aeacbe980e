"""All tables together, and what must hold inside and between them.

These are assertions: nobody's command can break them. A row is checked against rows that stand
before it in a snapshot, so that a state can be checked while it is read, row by row; `at_end`
checks the small tables, and the sums, in one go.
"""

from dataclasses import dataclass
from typing import NamedTuple

from ringrift.node.state import charter
from ringrift.node.state.charter import (
    MAX_TEXT,
    Audit,
    AuditLine,
    Charter,
    Sessions,
    SharedSettings,
)
from ringrift.node.state.members import Members
from ringrift.node.state.messages import Message
from ringrift.node.state.models import MAX_MATCHES, MAX_MODELS, ConfigRow, Configs, Model, Models
from ringrift.node.state.queue import WorkQueue
from ringrift.node.state.results import Refused
from ringrift.node.state.shards import Shard, Shards
from ringrift.node.state.tokens import MAX_TOKENS, Tokens
from ringrift.node.state.work import Item
from ringrift.wire.raft import Voters


class Tables(NamedTuple):
    """Every table of the state, what is named before what names it."""

    charter: Charter
    members: Members
    tokens: Tokens
    sessions: Sessions
    models: Models
    shards: Shards
    configs: Configs
    work: WorkQueue
    audit: Audit
    settings: SharedSettings

    @staticmethod
    def empty() -> "Tables":
        agreed = Charter()
        return Tables(
            agreed, Members(), Tokens(), Sessions(), Models(), Shards(), Configs(),
            WorkQueue(agreed.store), Audit(), SharedSettings(agreed),
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class LogPosition:
    """Where a command stands in the log; `at_ms` is only ever stored, never judged.

    `voters` are those whom its entry names, `deciding` those who decide before it. `owner` is whose
    session it came in, "" without one.
    """

    index: int
    at_ms: int
    voters: Voters | None
    current_voters: Voters
    owner: str


def validate_model(tables: Tables, config: str, sha256: str) -> Refused | None:
    """Why a configuration has no such model, None when it has."""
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


def check_row(tables: Tables, entered: object) -> None:
    """Check a row of a large table that is in it."""
    match entered:
        case Shard():
            tables.shards.check_row(entered)
        case Model():
            assert len(tables.models.rows) <= MAX_MODELS
            assert len(entered.matches) <= MAX_MATCHES, entered
        case Item():
            _item(tables, entered)
        case AuditLine():
            assert len(entered.action) <= MAX_TEXT, entered
            assert isinstance(entered.result, Message) or len(entered.result) <= MAX_TEXT, entered
        case _:
            pass


def _item(tables: Tables, row: Item) -> None:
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
    """Check the small tables, the indexes, and the sums, in a state as of entry `index`."""
    tables.charter.check()
    for member in tables.members.rows.values():
        tables.members.check(member)
    assert len(tables.tokens.rows) <= MAX_TOKENS
    assert len(tables.sessions.rows) <= charter.MAX_SESSIONS
    for session in tables.sessions.rows.values():
        charter.check_session(session, index)
    tables.shards.check_totals()
    for config in tables.configs.rows.values():
        _config(tables, config)
    tables.work.check()
    tables.audit.check()


def _config(tables: Tables, row: ConfigRow) -> None:
    for sha256 in (row.generator, row.champion):
        model = None if sha256 is None else tables.models.rows.get(sha256)
        assert sha256 is None or (model is not None and model.config == row.name), row
    assert row.games_fitted <= tables.shards.totals_for(row.name).games, row
