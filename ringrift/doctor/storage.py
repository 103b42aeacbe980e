"""Check that the cluster's games and models are replicated and backed up."""

from ringrift.base.format import format_duration, plural
from ringrift.doctor.check import (
    Finding,
    failed,
    format_list,
    not_applicable,
    ok,
    unknown,
    warning,
)
from ringrift.doctor.context import Context, list_live_nodes
from ringrift.wire.views import BackupAgeView, StatusView

MAX_MISSED_BACKUPS = 3
MIN_BACKUP_WARNING_S = 1800.0
BACKUP_FAILURE_S = 86_400.0


def check_replicas(context: Context) -> Finding:
    """Check that every required file has enough replicas on reachable nodes."""
    status = context.require_status()
    replicas = status.replicas
    if replicas is None:
        return unknown("not counted yet")
    if not replicas.files:
        return not_applicable("no games or models are stored yet")
    live = list_live_nodes(status)
    total = plural(replicas.files, "file")
    down = format_list([node.name for node in status.nodes if node not in live])
    if replicas.unavailable:
        restore = "restore them from a backup: docs/guides/backup.md"
        return failed(
            f"{replicas.unavailable:,} of {total} unavailable",
            cause="no reachable node stores these games or models",
            fix=f"start {down}, or {restore}" if down else restore,
        )
    target = plural(replicas.wanted, "replica")
    # The target itself drops when nodes are down.
    if down and replicas.fewest == 1:
        cause = "games or models are lost if another disk fails"
        fix = f"start {down}, or wait for replication if another node can store files"
        return warning("some files have only one reachable replica", cause=cause, fix=fix)
    if not replicas.under_replicated:
        return ok(f"{total} with {target}")
    value = f"{replicas.under_replicated:,} of {total} below the target of {target}"
    # Each running job may have just produced a file that is still being copied.
    if not down and replicas.under_replicated <= sum(node.items for node in live):
        return ok(f"{value}, which is normal while jobs produce files")
    fix = "free disk space on the nodes, or raise peers.replication_bytes_per_s"
    return warning(
        value,
        cause=f"the lowest replica count is {replicas.fewest}",
        fix=f"start {down}, or wait for replication" if down else f"if this persists, {fix}",
    )


def check_backups(context: Context) -> Finding:
    """Check that every node with a backup destination has completed a backup recently."""
    status = context.require_status()
    if not status.backups:
        return _report_no_backups(status)

    names = {node.id: node.name for node in status.nodes}

    def describe(backup: BackupAgeView) -> str:
        age = "none yet" if backup.age_s is None else f"{format_duration(backup.age_s)} old"
        return f"{age} on {names.get(backup.node, backup.node)}"

    overdue = [backup for backup in status.backups if _is_overdue(backup, status)]
    if not overdue:
        value = f"latest backup: {format_list([describe(each) for each in status.backups])}"
        has_completed = any(backup.age_s is not None for backup in status.backups)
        return ok(value) if has_completed else unknown("the first backup has not finished")
    is_unprotected = len(overdue) == len(status.backups) and all(
        _measure_backup_gap(backup, status) >= BACKUP_FAILURE_S for backup in overdue
    )
    return (failed if is_unprotected else warning)(
        f"latest backup: {format_list([describe(each) for each in overdue])}",
        cause=f"a backup is due every {format_duration(overdue[0].interval_s)}",
        fix=f"on {names.get(overdue[0].node, overdue[0].node)}, run `ringrift backup now`, which "
        "prints any error",
    )


def _report_no_backups(status: StatusView) -> Finding:
    if len(status.nodes) < 2 or not any(config.games for config in status.configs):
        return not_applicable("backup.to is not set")
    return warning(
        "no live node makes backups",
        cause="games and models exist only on the cluster's own disks",
        fix="set backup.to to a directory or s3://BUCKET/PREFIX on a voter, and restart it",
    )


def _measure_backup_gap(backup: BackupAgeView, status: StatusView) -> float:
    """Return the backup's age or, if there is none, the time since its node started."""
    if backup.age_s is not None:
        return backup.age_s
    return next((node.age_s or 0.0 for node in status.nodes if node.id == backup.node), 0.0)


def _is_overdue(backup: BackupAgeView, status: StatusView) -> bool:
    limit_s = max(MAX_MISSED_BACKUPS * backup.interval_s, MIN_BACKUP_WARNING_S)
    return _measure_backup_gap(backup, status) > limit_s
