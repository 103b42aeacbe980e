"""Remove the impossible values that formats 1 to 14 accepted.

Every node repairs its state at the same log index, when the cluster upgrades to format 15, so the
replicas stay identical. Disaster recovery also repairs the state that it starts a new cluster from.
"""

from collections import Counter
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.state import apply_files, reports
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import CHECKED_REPORTS
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.reports import Violation
from ringrift.cluster.state.results import Done, Effect
from ringrift.cluster.state.sessions import MAX_SESSIONS_PER_OWNER
from ringrift.cluster.state.shards import Totals
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.work import EvaluationWork, Item
from ringrift.wire.events import StateRepaired

_Finding = tuple[str, Violation]
"""A description of a repaired row, and its impossible value."""

_ACTIONS: Final = {
    "matches": "discarded matches",
    "models": "reset training metrics of models",
    "shards": "removed shards from the totals",
    "items": "removed work items",
    "sessions": "closed sessions",
}


def repair_state(tables: Tables, position: LogPosition) -> Effect | None:
    """Repair the tables, and return one event per kind of repair, or None if nothing changed."""
    findings = {
        "matches": _discard_matches(tables, position),
        "models": _reset_training_metrics(tables),
        "shards": _remove_shards(tables, position),
        "items": _remove_items(tables, position),
        "sessions": _close_sessions(tables),
    }
    events = tuple(
        StateRepaired(action=_ACTIONS[kind], count=len(found), example=_describe(*found[0]))
        for kind, found in findings.items()
        if found
    )
    counts = {kind: len(found) for kind, found in findings.items()}
    return Effect(Done(Message.of("state_repaired", **counts)), events) if events else None


def _describe(row: str, violation: Violation) -> str:
    return f"{row}: {violation}"


def _discard_matches(tables: Tables, position: LogPosition) -> list[_Finding]:
    """Discard whole matches, because the state does not record their individual chunks."""
    findings: list[_Finding] = []
    discarded: set[tuple[str, str]] = set()
    for sha256, model in sorted(tables.models.rows.items()):
        for key, match in sorted(model.matches.items()):
            if violation := reports.check_match_total(model.config, match):
                findings.append((f"{sha256[:12]} against {key[:20]}", violation))
                discarded.add((sha256, key))
                matches = dict(tables.models.rows[sha256].matches)
                del matches[key]
                tables.models.rows[sha256] = replace(model, matches=matches)
    # The open chunks of a discarded match would continue after openings that it no longer has.
    chunks = [
        item
        for item in (*tables.work.pending(), *tables.work.claimed())
        if isinstance(item.payload, EvaluationWork)
        and (item.payload.candidate, item.payload.match_key) in discarded
    ]
    tables.work.cancel_all(chunks, position.at_ms)
    return findings


def _reset_training_metrics(tables: Tables) -> list[_Finding]:
    """Reset impossible metrics to 0, or to unknown where the field allows it."""
    findings: list[_Finding] = []
    for sha256, model in sorted(tables.models.rows.items()):
        if model.training and (violations := reports.check_training_metrics(model.training)):
            fields = {it.field: _get_reset_value(model.training, it.field) for it in violations}
            tables.models.rows[sha256] = replace(model, training=replace(model.training, **fields))
            findings.append((sha256[:12], violations[0]))
        elif model.imported and (violation := reports.check_file_size(model.imported.bytes)):
            tables.models.rows[sha256] = replace(model, imported=replace(model.imported, bytes=0))
            findings.append((sha256[:12], violation))
    return findings


def _get_reset_value(row: object, field: str) -> float | None:
    # The type must be kept, because 0 and 0.0 are encoded differently.
    return None if field.startswith("holdout") else type(getattr(row, field))(0)


def _remove_shards(tables: Tables, position: LogPosition) -> list[_Finding]:
    """Remove the shards of impossible totals. Checking every shard would stall the event loop."""
    findings: list[_Finding] = []
    shards = tables.shards
    for config in sorted(tables.configs.rows):
        is_damaged = reports.check_shard_totals(config, shards.totals_for(config)) is not None
        suspects = [*(shards.newest_first(config) if is_damaged else ()), *shards.dropped(config)]
        invalid = {
            shard.facts.sha256: violation
            for shard in suspects
            if (violation := reports.check_shard(shard.facts))
        }
        if invalid:
            drop = c.DropGames(config=config, selection="", shards=tuple(invalid), by="")
            apply_files.drop_games(tables, drop, position)
        for sha256, violation in invalid.items():
            shards.purge(shards.rows[sha256])
            findings.append((sha256[:12], violation))
        if is_damaged:
            findings += _clear_retired_totals(tables, config)
            _restart_coverage(tables, config, position)
    return findings


def _clear_retired_totals(tables: Tables, config: str) -> list[_Finding]:
    """Keep only the shard and game counts of retired batches with impossible sums."""
    findings: list[_Finding] = []
    for index, batch in sorted(tables.shards.retired.items()):
        violation = reports.check_shard_totals(config, batch.totals)
        if batch.config == config and violation is not None:
            tables.shards.set_retired_totals(index, Totals(batch.totals.shards, batch.totals.games))
            findings.append((f"shards retired at entry {index}", violation))
    return findings


def _restart_coverage(tables: Tables, config: str, position: LogPosition) -> None:
    """Forget that training covered samples that do not exist, which would stall it."""
    totals = tables.shards.totals_for(config)
    row = tables.configs.rows[config]
    rows_fitted = min(row.rows_fitted, totals.full_rows)
    tables.configs.rows[config] = replace(
        row, rows_fitted=rows_fitted, training_reset=position.index
    )
    tables.work.cancel_all(tables.work.live(config, "training"), position.at_ms)
    for model in tables.models.for_config(config):
        if model.rows_seen > totals.full_rows:
            tables.models.rows[model.sha256] = replace(model, rows_seen=totals.full_rows)


def _remove_items(tables: Tables, position: LogPosition) -> list[_Finding]:
    invalid = {
        item.id: violation for item in tables.work.rows.values() if (violation := _check_item(item))
    }
    tables.work.cancel_all((tables.work.rows[item] for item in invalid), position.at_ms)
    tables.work.evict(invalid)
    return [(f"#{item}", violation) for item, violation in sorted(invalid.items())]


def _check_item(item: Item) -> Violation | None:
    if item.outcome is not None:
        return reports.check_outcome(item, item.outcome)
    if isinstance(item.payload, EvaluationWork):
        return reports.check_opening_range(item.payload)
    return reports.check_payload(item.payload, CHECKED_REPORTS) if item.live else None


def _close_sessions(tables: Tables) -> list[_Finding]:
    findings: list[_Finding] = []
    owners = Counter(session.owner for session in tables.sessions.rows.values())
    for owner, count in sorted(owners.items()):
        if count > MAX_SESSIONS_PER_OWNER:
            violation = Violation("sessions", str(count), f"0 to {MAX_SESSIONS_PER_OWNER}")
            findings += [(owner, violation)] * tables.sessions.close_surplus(owner)
    return findings
