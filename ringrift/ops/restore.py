"""Restore a cluster from a backup or a snapshot file."""

import datetime as dt
import os
import secrets
import shlex
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NoReturn

from ringrift.base.errors import UserError
from ringrift.base.format import join_names, plural
from ringrift.base.writing import write_private_file
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.backup.catalog import Catalog, SelectionError
from ringrift.node.data.backup.contents import list_required_files
from ringrift.node.data.backup.location import find_backup
from ringrift.node.data.backup.snapshots import Snapshot, SnapshotId, count_games
from ringrift.node.data.backup.store import ObjectLostError
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle import backup, intent
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.recovery import inspect_log, require_identity
from ringrift.node.lifecycle.restore import (
    RestoreOptions,
    check_root,
    commit,
    find_committed_restore,
    plan_restore,
    require_state_contains_snapshot,
    restore_files,
)
from ringrift.node.lifecycle.restore_target import Journal, TargetInUseError
from ringrift.node.lifecycle.root_key import encode_root, record_root_location
from ringrift.ops import Reporter
from ringrift.ops.backups import (
    choose_snapshot,
    format_snapshots,
    format_time,
    report_errors,
    report_files,
)
from ringrift.ops.enrollment import resolve_node_name
from ringrift.ops.recovery import (
    choose_root_path,
    confirm_cluster,
    explain_storage_errors,
    format_next_steps,
    load_root,
    parse_addresses,
)
from ringrift.registry.connection import format_target_options
from ringrift.registry.connection.addresses import load_proxy
from ringrift.settings.directory import NodePaths, PathError, lock_data_directory
from ringrift.settings.location.contents import holds_node
from ringrift.settings.location.locate import (
    list_other_directories,
    locate_usable,
    reject_sudo_beside_node,
)
from ringrift.settings.location.paths import DEFAULT_PROFILE, resolve_data_directory
from ringrift.wire.certificates import Authority
from ringrift.wire.text import printable


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreRequest:
    """Where and how to restore. The fields are the options of `ringrift restore`."""

    root: Path | None
    name: str | None
    at: tuple[str, ...]
    replace: bool
    allow_missing: bool
    confirm: str | None
    profile: str
    data: Path | None


def run_backup_restore(
    place: str,
    cluster: str | None,
    snapshot: str | None,
    request: RestoreRequest,
    reporter: Reporter,
    *,
    machine_role: bool,
) -> dict[str, object]:
    """Restore a snapshot and its files from the backup at `place`, and return a summary."""
    paths = NodePaths(_choose_directory(request, reporter))
    with _lock_for_restore(paths, request):
        repository, named = find_backup(
            place, os.environ, machine_role=machine_role, proxy=load_proxy(request.profile)
        )
        snapshot = choose_snapshot(named, snapshot)
        catalog = Catalog(repository)
        job = _Restore(paths, request, reporter, Path(repository.location), catalog, machine_role)
        job.from_backup(cluster, snapshot)
    return job.summary


def run_snapshot_restore(
    file: Path, request: RestoreRequest, reporter: Reporter
) -> dict[str, object]:
    """Restore cluster state from a local snapshot file, and return a summary."""
    paths = NodePaths(locate_usable(request.profile, request.data, reporter.warn))
    with _lock_for_restore(paths, request):
        if file.is_dir() or file.parts[0] == "s3:":
            raise UserError(
                "Expected a local snapshot file. To restore a backup, use `ringrift restore`"
            )
        real = Path(os.path.realpath(file))
        key = SnapshotId.parse(f"{real.parent.name}/{real.name}")
        catalog = None if key is None else Catalog(find_backup(str(real), os.environ)[0])
        job = _Restore(paths, request, reporter, file, catalog)
        job.from_snapshot(backup.load(file) if key is None else job.read(key))
    return job.summary


def _choose_directory(request: RestoreRequest, reporter: Reporter) -> Path:
    """Return the machine's node, unless `--profile` selects a directory of its own."""
    if request.profile == DEFAULT_PROFILE or request.data is not None:
        return locate_usable(None, request.data, reporter.warn)
    directory = resolve_data_directory(request.profile, None)
    if not holds_node(NodePaths(directory)):
        reject_sudo_beside_node()
    for other in filter(holds_node, list_other_directories(directory)):
        reporter.warn(f"this machine has another node in {other.data}. Use --data to choose one.")
    return directory


@contextmanager
def _lock_for_restore(paths: NodePaths, request: RestoreRequest) -> Generator[None]:
    """Lock the data directory, and block cluster creation in it until the restore succeeds."""
    with explain_storage_errors(), lock_data_directory(paths):
        if not paths.identity.exists():
            intent.record(paths, "restore")
        try:
            try:
                finish_cluster_switch(paths)
            except PathError as error:
                if not request.replace:
                    raise TargetInUseError(f"{paths.identity} is damaged.") from error
            yield
        except TargetInUseError as error:
            raise UserError(
                f"Nothing was restored: {error} Add --replace to move its files to a "
                "subdirectory, or choose another directory with --data."
            ) from error
        intent.complete(paths)


class _Restore:
    """One run of a restore command. `catalog` is None for a snapshot file outside a backup."""

    def __init__(
        self,
        paths: NodePaths,
        request: RestoreRequest,
        reporter: Reporter,
        source: Path,
        catalog: Catalog | None,
        machine_role: bool = False,
    ) -> None:
        self._paths = paths
        self._request = request
        self._catalog = catalog
        self._reporter = reporter
        self._machine_role = machine_role
        # The cluster and its rejoin token stay None if only files are restored.
        self.summary: dict[str, object] = {"data": str(paths.data), "cluster": None, "rejoin": None}
        self._options = RestoreOptions(
            addresses=parse_addresses(request.at),
            node=f"{resolve_node_name(request.profile, request.name)}-{secrets.token_hex(3)}",
            root=None if request.root is None else load_root(request.root),
            replace=request.replace,
            inputs=[source] if request.root is None else [source, request.root],
        )

    def from_backup(self, cluster: str | None, selector: str | None) -> None:
        """Restore the selected snapshot, or only its files if the node already has its state."""
        assert self._catalog is not None
        key = self._select_snapshot(self._catalog, cluster, selector)
        snapshot = self.read(key)
        check_root(snapshot, self._options.root)
        self._reporter.info(
            f"Snapshot {key} was taken at {format_time(self._catalog.snapshot_time(key))}."
        )
        if self._resume(key):
            return
        if self._request.replace or not self._paths.identity.exists():
            self._create_cluster(snapshot)
            return
        state = require_state_contains_snapshot(self._paths, snapshot, exact=selector is not None)
        self._reporter.info(
            "The node already has this state or a later one, so only files are restored."
        )
        self._fetch_files(state, None)

    def from_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the node's state with a snapshot."""
        check_root(snapshot, self._options.root)
        if not self._resume(SnapshotId(snapshot.incarnation, snapshot.state.index)):
            self._create_cluster(snapshot)

    def read(self, key: SnapshotId) -> Snapshot:
        """Read a snapshot from the backup. If it is lost, suggest an older snapshot."""
        assert self._catalog is not None
        try:
            return self._catalog.repository.read_snapshot(key)
        except ObjectLostError as error:
            self._fail_with_suggestion(f"Cannot restore: {error}.", key, [], 2)

    def _select_snapshot(
        self, catalog: Catalog, cluster: str | None, selector: str | None
    ) -> SnapshotId:
        if cluster is None and selector is None:
            cluster = self._request.confirm
        try:
            key = catalog.select(cluster, selector)
        except SelectionError:
            self._reporter.info(format_snapshots(catalog.summaries(catalog.snapshots)))
            raise
        # A live cluster may have written a newer snapshot since this restore was interrupted.
        journal = self._find_resumable_restore() if intent.pending(self._paths) else None
        if journal and selector is None and journal.source in catalog.matching(key.cluster, None):
            return journal.source
        if self._request.confirm is None and selector is None:
            self._reporter.info(
                format_snapshots(catalog.summaries(catalog.matching(key.cluster, None)))
            )
            self._reporter.info("Using the latest snapshot. Choose another with --snapshot.")
        return key

    def _find_resumable_restore(self) -> Journal | None:
        with suppress(PathError):  # The restore replaces a damaged identity file.
            journal = find_committed_restore(self._paths)
            if journal is not None and journal.boot == require_identity(self._paths).boot:
                return journal
        return None

    def _resume(self, key: SnapshotId) -> bool:
        """Finish an earlier restore of this snapshot if it has already committed."""
        journal = self._find_resumable_restore()
        if journal is None or journal.source != key:
            return False
        if self._request.replace and not intent.pending(self._paths):
            return False
        self._reporter.info("This snapshot is already restored here; verifying its files.")
        self._fetch_files(inspect_log(self._paths).state, None)
        self._report_completion(journal)
        return True

    def _create_cluster(self, snapshot: Snapshot) -> None:
        paths = self._paths
        state = snapshot.state
        now = dt.datetime.now(dt.UTC)
        plan = plan_restore(paths, snapshot, self._options, secrets.token_hex(16), now)
        node = plan.target.identity
        self._reporter.info(
            f"Restoring cluster {snapshot.incarnation} at log index {state.index}: "
            f"{plural(count_games(state), 'game')}, {plural(len(state.models.rows), 'model')}.\n"
            f"Later changes are not included. {node.node_id} will be the only voter."
        )
        if plan.root_is_unverified:
            self._reporter.warn(
                "this snapshot is from an earlier release, so --root cannot be verified. "
                "Other members can only rejoin if it is their cluster's root key."
            )
        if plan.target.new_root is not None:
            self._announce_new_root(state)
        previous = snapshot.incarnation if plan.target.is_new else node.incarnation
        confirm_cluster(self._request.confirm, previous, self._reporter)
        intent.record(paths, "restore")
        key = SnapshotId(snapshot.incarnation, state.index)
        self._fetch_files(state, key)
        lost = self._find_lost_model_files(state)
        new_root = plan.target.new_root
        # Save the key first, so that no cluster exists without it.
        root_file = None if new_root is None else self._save_root(new_root)
        journal, moved = commit(plan, int(time.time() * 1000), lost)
        if new_root is not None and root_file is not None:
            record_root_location(paths, root_file, encode_root(new_root))
        for repair in plan.source.repairs:
            self._reporter.warn(repair)
        self.summary.update(repairs=plan.source.repairs)
        if moved is not None:
            self._reporter.info(printable(f"Moved the previous node's files to {moved}."))
        self._report_completion(journal)

    def _announce_new_root(self, state: ClusterState) -> None:
        members = [row.id for row in state.members.rows.values() if row.revoked is None]
        self.summary.update(must_join_again=members)
        self._reporter.info(
            "Without --root, the restored cluster gets a new root key, and revokes all former "
            f"members: {join_names(members, len(members))}.\nEach one that still exists must run "
            "`ringrift leave --force`, and join again."
        )

    def _save_root(self, root: Authority) -> Path:
        pem = encode_root(root)
        path = choose_root_path(pem)
        write_private_file(path, pem)
        self.summary.update(root=str(path))
        self._reporter.info(f"The new root key is in {path}.")
        return path

    def _find_lost_model_files(self, state: ClusterState) -> set[str]:
        """Return the model files that are neither here nor in the backup, and report the models."""
        if self._catalog is None:
            return set()
        models = state.models.rows
        files = {*models, *filter(None, (model.provenance.state for model in models.values()))}
        files -= BlobStore(self._paths.blobs).hashes()
        failed = files.intersection(file.sha256 for file in state.needed_files())
        lost = failed | self._catalog.find_absent(files - failed)
        weightless = [sha256 for sha256 in models if sha256 in lost]
        self.summary.update(models_without_weights=weightless)
        if weightless:
            self._reporter.info(
                f"Marked {plural(len(weightless), 'model')} as unavailable, because the backup has "
                "the records and ratings, but not the weights."
            )
            report_errors(
                self._reporter,
                [
                    f"{it[:8]}  {models[it].config} generation {models[it].generation}"
                    for it in weightless
                ],
            )
        return lost

    def _fetch_files(self, state: ClusterState, key: SnapshotId | None) -> None:
        """Restore the game and model files that `state` references.

        Fails if required files are missing, unless `--allow-missing` is set or the snapshot file
        is not part of a backup.
        """
        repository = None if self._catalog is None else self._catalog.repository
        failures = restore_files(
            self._paths, state, repository, partial(report_files, self._reporter)
        )
        present = len(list(state.needed_files())) - len(failures)
        required = list_required_files(state)
        failures = {sha256: reason for sha256, reason in failures.items() if sha256 in required}
        self._reporter.info(
            f"{present} of {present + len(failures)} files are present and verified."
        )
        self.summary.update(files=present, missing_files=len(failures))
        if not failures:
            return
        if repository is None:
            self._reporter.warn(
                f"only the state is restored; {len(failures)} game and model files are missing. "
                f"Before starting the node, copy another node's blobs/ to {self._paths.blobs}, "
                "unless members that hold the files will rejoin."
            )
            return
        report_errors(self._reporter, list(failures.values()))
        if self._request.allow_missing:
            self._reporter.warn(f"continuing without {plural(len(failures), 'file')}.")
            return
        self._fail_with_suggestion(
            f"The restore is incomplete: {plural(len(failures), 'file')} unavailable. Copy another "
            f"node's blobs/ to {self._paths.blobs} and run the command again, or add "
            "--allow-missing to continue without them.",
            key,
            list(failures),
            1,
        )

    def _fail_with_suggestion(
        self, message: str, key: SnapshotId | None, lost: list[str], code: int
    ) -> NoReturn:
        catalog = self._catalog
        request = self._request
        if catalog is None or key is None:
            raise UserError(message, code)
        older = catalog.find_latest_usable_before(key, lost)
        if older is None:
            raise UserError(
                f"{message} The backup has no older complete snapshot of this cluster.", code
            )
        command = ["ringrift", "restore", catalog.repository.location, "--snapshot", older.id]
        values = [
            ("--root", request.root),
            ("--name", request.name),
            *(("--at", a) for a in request.at),
        ]
        for option, value in [*values, ("--confirm", request.confirm and key.cluster[:8])]:
            command += [] if value is None else [option, str(value)]
        command += ["--replace"] if request.replace else []
        command += ["--machine-role"] if self._machine_role else []
        raise UserError(
            f"{message} To restore the older snapshot from {format_time(older.at)} with "
            f"{older.games} games, run "
            f"`{shlex.join(command)}{format_target_options(request.profile, request.data)}`",
            code,
        )

    def _report_completion(self, journal: Journal) -> None:
        self._reporter.info(
            "Backup settings are not restored: this node makes no backups unless backup.to is "
            "set in its profile."
        )
        self._reporter.info(
            format_next_steps(
                journal.cluster,
                self._request.profile,
                self._paths.data,
                journal.rejoin,
                replaces_node=len(list(inspect_log(self._paths).state.members.nodes())) > 1,
            )
        )
        self.summary.update(cluster=journal.cluster, rejoin=journal.rejoin)
