"""Apply commands that register, import, drop and retire files or track their replicas."""

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_results import reject_report
from ringrift.cluster.state.files import find_models_in_use
from ringrift.cluster.state.formats import CHECKED_REPORTS, SAFE_OPERATIONS
from ringrift.cluster.state.models import MAX_MODELS, Imported, Model, Retirement
from ringrift.cluster.state.reports import check_shard
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.shards import MAX_TOTAL, Shard
from ringrift.cluster.state.table import MAX_STORED_INT
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.work import SelfplayWork
from ringrift.wire.events import (
    GamesDropped,
    GamesImported,
    GamesLost,
    GamesRetired,
    GamesUndropped,
)


def register_shard(tables: Tables, command: c.RegisterShard, position: LogPosition) -> Effect:
    facts = command.shard
    item = tables.work.rows.get(command.item)
    if item is not None and (item.config != facts.config or item.kind != "selfplay"):
        return Effect(
            Refused.of("shard_item_mismatch", item=item.id, kind=item.kind, config=item.config)
        )
    if facts.config not in tables.configs.rows:
        return Effect(Refused.of("unknown_config", config=facts.config))
    maker = tables.members.rows.get(position.owner)
    if maker is not None and maker.is_quarantined:
        return Effect(Refused.of("node_in_quarantine", node=maker.id))
    late = tables.work.validate_claim(command.item, command.claim) is not None
    if tables.parameters.current.format >= CHECKED_REPORTS:
        violation = check_shard(facts, None if item is None else item.payload)
        if violation is not None and late:
            return Effect(violation.refusal)
        if violation is not None:
            return reject_report(tables, command.item, command.claim, violation, position)
    effect = tables.shards.register(
        Shard(
            facts=facts,
            index=position.index,
            at_ms=position.at_ms,
            item=command.item,
            late=late,
            maker=position.owner,
        ),
        _get_max_total(tables),
    )
    work = None if item is None or isinstance(effect.result, Refused) else item.payload
    if isinstance(work, SelfplayWork) and work.active_teacher is not None:
        row = tables.configs.rows[facts.config]
        tables.configs.rows[facts.config] = replace(row, teacher=work.active_teacher)
    return effect


def _get_max_total(tables: Tables) -> int:
    return MAX_TOTAL if tables.parameters.current.format >= CHECKED_REPORTS else MAX_STORED_INT


def import_games(tables: Tables, command: c.ImportGames, position: LogPosition) -> Effect:
    facts, config = command.shard, command.shard.config
    if facts.sha256 in tables.shards.rows:
        if tables.shards.rows[facts.sha256].dropped:
            return Effect(Refused.of("games_were_dropped", run=facts.run_id))
        return Effect(Refused.of("games_already_imported", config=config))
    if command.written_ms < tables.shards.dedup_horizon_ms(config):
        return Effect(Refused.of("games_too_old", config=config))
    effect = register_shard(tables, c.RegisterShard(item=0, claim=0, shard=facts), position)
    if isinstance(effect.result, Refused):
        return effect
    if tables.parameters.current.format >= SAFE_OPERATIONS:
        shard = tables.shards.rows[facts.sha256]
        tables.shards.rows[facts.sha256] = replace(
            shard, copies=shard.holders, imported_from=command.source
        )
    total = tables.shards.totals_for(config).games
    event = GamesImported(
        config=config, shard=facts.sha256, games=facts.games, total=total, source=command.source
    )
    return Effect(Done.of("games_imported", games=facts.games, config=config), (event,))


def import_model(tables: Tables, command: c.ImportNetwork, position: LogPosition) -> Effect:
    config, models = command.config, tables.models
    row, known = tables.configs.rows.get(config), models.rows.get(command.model)
    if row is None:
        return Effect(Refused.of("unknown_config", config=config))
    if known is not None:
        return Effect(Refused.of("model_already_imported", generation=known.generation))
    if len(models.rows) >= MAX_MODELS:
        return Effect(Refused.of("too_many_models", limit=MAX_MODELS))
    row = tables.configs.rows[config] = replace(row, generation=row.generation + 1)
    imported = Imported(
        command.source, command.by, command.bytes, command.state, command.architecture
    )
    if command.earlier_games is not UNSET:
        architecture = command.architecture or None
        imported = replace(imported, architecture=architecture, earlier_games=command.earlier_games)
    events = models.publish(
        Model(
            sha256=command.model,
            config=config,
            generation=row.generation,
            parent=command.parent,
            index=position.index,
            at_ms=position.at_ms,
            item=0,
            maker=position.owner,
            games_seen=0,
            rows_seen=0,
            training=None,
            copies=(position.owner,),
            state_copies=() if command.state is None else (position.owner,),
            imported=imported,
        )
    )
    return Effect(Done.of("model_imported", config=config, generation=row.generation), events)


def forget_shards(tables: Tables, command: c.ForgetShards, position: LogPosition) -> Effect:
    before = len(tables.shards.rows)
    events: list[GamesLost] = []
    for sha256 in command.shards:
        shard = tables.shards.rows.get(sha256)
        if shard is not None and shard.dropped:
            tables.shards.purge(shard)
        elif shard is not None and not command.only_dropped:
            events.append(_remove_lost_shard(tables, sha256))
    return Effect(Done.of("shards_removed", count=before - len(tables.shards.rows)), tuple(events))


def _remove_lost_shard(tables: Tables, sha256: str) -> GamesLost:
    """Remove a lost shard from the index and subtract its games from the totals."""
    facts, older = tables.shards.forget(sha256)
    # The trained totals count from the oldest shard, so subtract only the part they cover.
    row = tables.configs.rows[facts.config]
    games, rows = row.games_fitted, row.rows_fitted
    tables.configs.rows[facts.config] = replace(
        row,
        games_fitted=games - _clamp(games - older.games, facts.games),
        rows_fitted=rows - _clamp(rows - older.full_rows, facts.full_rows),
    )
    return GamesLost(config=facts.config, shard=sha256, games=facts.games)


def _clamp(value: int, maximum: int) -> int:
    return min(max(value, 0), maximum)


def drop_games(tables: Tables, command: c.DropGames, position: LogPosition) -> Effect:
    config = command.config
    shards = _select_shards(tables, config, command.shards, dropped=False)
    if not shards:
        return Effect(Done.of("nothing_to_drop", config=config))
    untrained = _find_untrained_shards(tables, config)
    trained = [shard.facts for sha256, shard in shards.items() if sha256 not in untrained]
    for shard in shards.values():
        tables.shards.drop(shard, position.at_ms)
    row, totals = tables.configs.rows[config], tables.shards.totals_for(config)
    games_fitted = row.games_fitted - sum(facts.games for facts in trained)
    rows_fitted = row.rows_fitted - sum(facts.full_rows for facts in trained)
    tables.configs.rows[config] = replace(
        row,
        games_fitted=_clamp(games_fitted, totals.games),
        rows_fitted=_clamp(rows_fitted, totals.full_rows),
        training_reset=position.index,
    )
    # Even a job that does not read these shards was queued with totals that include them.
    cancelled = tables.work.cancel_all(tables.work.live(config, "training"), position.at_ms)
    games = sum(shard.facts.games for shard in shards.values())
    event = GamesDropped(config=config, games=games, selection=command.selection)
    return Effect(Done.of("games_dropped", games=games, config=config), (event, *cancelled))


def undrop_games(tables: Tables, command: c.UndropGames, position: LogPosition) -> Effect:
    config = command.config
    shards = _select_shards(tables, config, command.shards, dropped=True)
    if not shards:
        return Effect(Done.of("nothing_to_undrop", config=config))
    restored = [shard.facts for shard in shards.values()]
    if refused := tables.shards.validate_totals(restored, _get_max_total(tables)):
        return Effect(refused)
    for shard in shards.values():
        tables.shards.undrop(shard)
    # Like any other shard, a restored shard gets a full grace period before it is retired.
    tables.configs.rows[config] = replace(tables.configs.rows[config], retirement=UNSET)
    games = sum(shard.facts.games for shard in shards.values())
    event = GamesUndropped(config=config, games=games, selection=command.selection)
    return Effect(Done.of("games_undropped", games=games, config=config), (event,))


def _select_shards(
    tables: Tables, config: str, hashes: Iterable[str], *, dropped: bool
) -> dict[str, Shard]:
    return {
        sha256: shard
        for sha256 in hashes
        if (shard := tables.shards.rows.get(sha256)) is not None
        and (shard.facts.config, shard.dropped) == (config, dropped)
    }


def _find_untrained_shards(tables: Tables, config: str) -> set[str]:
    """Return the shards that arrived after the last completed training job was queued."""
    games = tables.shards.totals_for(config).games - tables.configs.rows[config].games_fitted
    untrained: set[str] = set()
    for shard in tables.shards.newest_first(config):
        if games <= 0:
            break
        untrained.add(shard.facts.sha256)
        games -= shard.facts.games
    return untrained


def schedule_retirement(
    tables: Tables, command: c.ScheduleRetirement, position: LogPosition
) -> Effect:
    config = command.config
    row = tables.configs.rows.get(config)
    if row is None:
        return Effect(Refused.of("unknown_config", config=config))
    retirement = Retirement(command.through, position.at_ms) if command.through else UNSET
    tables.configs.rows[config] = replace(row, retirement=retirement)
    return Effect(Done.of("retirement_scheduled", config=config))


def retire_shards(tables: Tables, command: c.RetireShards, position: LogPosition) -> Effect:
    config = command.config
    removed = tables.shards.retire(position.index, config, command.shards, position.at_ms)
    if not removed.shards:
        return Effect(Done.of("nothing_to_retire"))
    event = GamesRetired(config=config, shards=removed.shards, games=removed.games)
    return Effect(Done.of("shards_retired", count=removed.shards, config=config), (event,))


def retire_models(tables: Tables, command: c.RetireModels, position: LogPosition) -> Effect:
    in_use, _ = find_models_in_use(tables)
    old = set(command.models).difference(model.sha256 for model in in_use)
    removed = sum(tables.models.remove(sha256) for sha256 in sorted(old))
    tables.models.remove_unused_evidence_files()
    return Effect(Done.of("models_retired", count=removed))


def report_files(tables: Tables, command: c.ReportFiles, position: LogPosition) -> Effect:
    node = command.node
    member = tables.members.rows.get(node)
    if member is None or not member.is_node:
        return Effect(Refused.of("not_a_node", node=node))
    for sha256 in command.has:
        _record_replica(tables, sha256, node, has=True)
    for sha256 in command.lacks:
        _record_replica(tables, sha256, node, has=False)
    return Effect(Done.of("files_reported", node=node))


def _record_replica(tables: Tables, sha256: str, node: str, *, has: bool) -> None:
    shard, model = tables.shards.rows.get(sha256), tables.models.rows.get(sha256)
    if shard is not None:
        tables.shards.rows[sha256] = replace(
            shard, copies=_update_holders(tables, shard.holders, node, has)
        )
    elif model is not None:
        holders = _update_holders(tables, model.holders, node, has)
        tables.models.rows[sha256] = replace(
            model, copies=holders, state_copies=model.state_holders
        )
    elif (file := tables.models.evidence_files.get(sha256)) is not None:
        holders = _update_holders(tables, file.copies, node, has)
        tables.models.evidence_files[sha256] = replace(file, copies=holders)
    elif (trained := tables.models.find_by_optimizer_state(sha256)) is not None:
        holders = _update_holders(tables, trained.state_holders, node, has)
        tables.models.rows[trained.sha256] = replace(
            trained, copies=trained.holders, state_copies=holders
        )


def _update_holders(
    tables: Tables, holders: Iterable[str], node: str, has: bool
) -> tuple[str, ...]:
    others = {holder for holder in holders if holder != node}
    if has and tables.parameters.current.format >= SAFE_OPERATIONS:
        # Prune departed nodes from the holders. A node that rejoins reports its files again.
        members = tables.members.rows
        others = {other for other in others if other in members and members[other].is_node}
    return tuple(sorted({*others, node} if has else others))
