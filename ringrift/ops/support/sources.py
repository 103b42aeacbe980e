"""The allowlist of what a support archive contains. No directory is ever copied as a whole."""

import json
import os
import platform
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from importlib import metadata
from pathlib import Path

from ringrift.base.bounded import MIB, open_bounded
from ringrift.base.file_names import require_matching_name
from ringrift.base.limits import detect_machine_memory
from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.base.writing import PRIVATE
from ringrift.build import build_id
from ringrift.client import Address, Client, ClientError, NotRunningError, Remote
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.runtime.log_reader import read_log
from ringrift.ops.exports.output_file import choose_output_path, create_output_file
from ringrift.ops.local_logs import LocalLogs
from ringrift.ops.support.archive import (
    CollectionError,
    Manifest,
    SupportArchive,
    sanitize_file_name,
)
from ringrift.registry.connection.failover import NodeConnection
from ringrift.settings.directory import read_identity, read_profile_name
from ringrift.settings.logs.files import OUTPUT_LOG
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import redact_settings
from ringrift.wire.logs import MAX_LOG_LINES, LogLineView
from ringrift.wire.redaction import REDACTOR, find_secrets
from ringrift.wire.views import StatusView, WorkView

MAX_NODES = 20
MAX_FAILED_JOBS = 50
MAX_HISTORY_ENTRIES = 1_000
MAX_LOCAL_LINES = 10_000
MAX_LOCAL_BYTES = 4 * MIB
MAX_OUTPUT_BYTES = 256 * 1024
DOCTOR_TIMEOUT_S = 60.0
CLUSTER_TIMEOUT_S = 60.0
"""The time after which no more requests are made for other nodes and jobs."""


def write_support_archive(
    connection: NodeConnection, out: Path | None, *, run_doctor: bool
) -> tuple[Path, Manifest]:
    """Write an archive that only its owner can read to `out`, which may be a directory."""
    now = datetime.now(UTC)
    name = f"ringrift-debug-{now:%Y%m%dT%H%M%SZ}"
    path = choose_output_path(out, f"{name}.tar.gz")
    require_matching_name(path, ".tar.gz", ".tgz")
    try:
        client = connection.connect()
    except NotRunningError:  # The archive is most needed then.
        client = Client(connection.addresses[0])
    with client, create_output_file(path, force=False, mode=PRIVATE) as file:
        archive = SupportArchive(name, now)
        collect_all(archive, client, run_doctor=run_doctor)
        return path, archive.write(file)


def collect_all(archive: SupportArchive, client: Client, *, run_doctor: bool) -> None:
    """Add everything that is available from this machine and from the client's cluster."""
    REDACTOR.add_secrets(find_secrets(os.environ))
    address = client.address
    local = LocalLogs(address.parent) if isinstance(address, Path) else None
    archive.add_json("versions.json", _list_versions)
    archive.add_json("platform.json", _describe_platform)
    if local is None:
        archive.skip("local/", "Run `ringrift debug` on a node to include its own files.")
    else:
        _collect_directory(archive, local)
    _collect_cluster(archive, client)
    if run_doctor:
        archive.add_json("doctor.json", partial(_run_doctor, address))
    else:
        archive.skip("doctor.json", "Skipped with --skip-doctor.")


def _list_versions() -> dict[str, object]:
    packages = sorted(f"{each.name}=={each.version}" for each in metadata.distributions())
    return {
        "ringrift": build_id(),
        "state_format": NEWEST,
        "python": platform.python_version(),
        "packages": packages,
    }


def _describe_platform() -> dict[str, object]:
    memory = detect_machine_memory()
    return {
        "system": platform.platform(),
        "machine": platform.machine(),
        "cpus": os.cpu_count(),
        "load_average": os.getloadavg(),
        "memory_bytes": memory.total_bytes,
        "available_memory_bytes": memory.free_bytes if memory.is_measured else None,
        "utc_offset": time.strftime("%z"),
        "variables": sorted(name for name in os.environ if name.startswith("RINGRIFT_")),
    }


def _collect_directory(archive: SupportArchive, local: LocalLogs) -> None:
    if not os.path.isdir(local.paths.data):  # noqa: PTH112 - `Path.is_dir` can raise
        archive.skip("local/", f"{local.paths.data} is not a data directory; check --data.")
        return
    archive.add_json("local/identity.json", partial(read_identity, local.paths))
    archive.add_json("local/settings.json", partial(_load_local_settings, local))
    archive.add_log("local/node.log", partial(_read_log_file, local.paths.logs))
    if os.path.lexists(local.sentinel_log):
        archive.add_log("local/sentinel.log", partial(_read_log_file, local.sentinel_log))
    if os.path.lexists(output := local.paths.data / OUTPUT_LOG):
        archive.add_text("local/up.log", partial(_read_output, output))
    try:
        failed = [log.item for log in local.jobs.list_logs() if log.failed]
    except OSError as error:
        archive.skip("local/jobs/", str(error))
        return
    for item in _limit_jobs(archive, "local/jobs/", failed):
        archive.add_log(f"local/jobs/{item}.log", partial(_read_log_file, local.jobs.path(item)))


def _load_local_settings(local: LocalLogs) -> dict[str, object]:
    profile = read_profile_name(local.paths)
    if profile is None:
        raise CollectionError(f"No node has run in {local.paths.data}.")
    return {"profile": profile, **redact_settings(load_settings(profile, os.environ))}


def _read_log_file(path: Path) -> list[LogLineView]:
    lines = read_log(path, MAX_LOCAL_LINES, max_bytes=MAX_LOCAL_BYTES).lines
    if not lines:
        raise CollectionError(f"{path} is missing or empty.")
    return lines


def _read_output(path: Path) -> list[str]:
    """Return the last lines of a node's stderr, except the records that are in its log file."""
    with open_bounded(path, None) as file:
        start = file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_OUTPUT_BYTES))
        lines = file.read(MAX_OUTPUT_BYTES).decode(errors="replace").splitlines()
    # A partial first line could hold the end of a secret.
    return [line for line in lines[bool(start) :] if not line.startswith('{"')]


def _collect_cluster(archive: SupportArchive, client: Client) -> None:
    try:
        status = client.status()
    except NotRunningError as error:
        archive.skip("cluster/", str(error))
        return
    except ClientError as error:
        status = None  # A node that is still starting serves the other routes.
        archive.skip("cluster/status.json", str(error))
    archive.add_json("cluster/work.json", client.work)
    archive.add_json("cluster/events.json", partial(client.recent_events, MAX_HISTORY_ENTRIES))
    archive.add_json("cluster/audit.json", partial(client.audit, MAX_HISTORY_ENTRIES))
    archive.add_json("cluster/settings.json", client.settings)
    if status is not None:
        archive.add_json("cluster/status.json", lambda: status)
        _ClusterLogs(archive, client, status).collect()


class _ClusterLogs:
    """Collects the details and logs of nodes and failed jobs, within `CLUSTER_TIMEOUT_S`."""

    def __init__(self, archive: SupportArchive, client: Client, status: StatusView) -> None:
        self._archive = archive
        self._client = client
        self._status = status
        self._deadline = time.monotonic() + CLUSTER_TIMEOUT_S

    def collect(self) -> None:
        me = self._status.node_id
        nodes = sorted(self._status.nodes, key=lambda node: (node.id != me, not node.votes))
        if len(nodes) > MAX_NODES:
            self._archive.skip(
                "cluster/nodes/", f"Only {MAX_NODES} of {len(nodes)} nodes are included."
            )
        for node in nodes[:MAX_NODES]:
            name = f"cluster/nodes/{sanitize_file_name(node.id)}"
            self._archive.add_json(f"{name}.json", partial(self._read_details, node.id))
            self._archive.add_log(f"{name}.log", partial(self._read_log, node.id, None))
        for item in _limit_jobs(self._archive, "cluster/jobs/", self._list_failed_items()):
            self._archive.add_log(f"cluster/jobs/{item}.log", partial(self._read_log, None, item))

    def _list_failed_items(self) -> list[int]:
        items: Sequence[WorkView] = self._status.work
        with suppress(ClientError):  # The failure is reported for `work.json`.
            items = self._client.work()
        failed = (item.id for item in items if item.error and item.attempts)
        return sorted(failed, reverse=True)

    def _read_details(self, node: str) -> object:
        self._check_deadline()
        return self._client.node(node)

    def _read_log(self, node: str | None, job: int | None) -> Sequence[LogLineView]:
        self._check_deadline()
        return self._client.logs(node, job=job, limit=MAX_LOG_LINES).lines

    def _check_deadline(self) -> None:
        if time.monotonic() > self._deadline:
            raise CollectionError(f"Collection took longer than {CLUSTER_TIMEOUT_S:g} s.")


def _limit_jobs(archive: SupportArchive, directory: str, items: list[int]) -> list[int]:
    if len(items) > MAX_FAILED_JOBS:
        archive.skip(
            directory,
            f"Only the latest {MAX_FAILED_JOBS} of {len(items)} failed jobs are included.",
        )
    return items[:MAX_FAILED_JOBS]


def _run_doctor(address: Address) -> object:
    """Run `ringrift doctor` in a subprocess, so that a check that hangs or crashes is contained."""
    match address:
        case Path():
            options = ["--data", str(address.parent)]
        case Remote():
            options = ["--url", address.url, "--data", str(address.data)]
        case _:
            options = ["--url", address]
    with subprocess.Popen(
        [*PYTHON, "-c", "from ringrift.cli.main import main; main()", "doctor", "--json", *options],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=existing_cwd(),
        process_group=0,
    ) as process:
        try:
            output, errors = process.communicate(timeout=DOCTOR_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise CollectionError(
                f"`ringrift doctor` took longer than {DOCTOR_TIMEOUT_S:g} s; run it separately."
            ) from None
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
    try:
        return json.loads(output)
    except ValueError:
        reason = " ".join(REDACTOR.redact(errors.decode(errors="replace")).split())[-300:]
        raise CollectionError(
            f"`ringrift doctor` exited with code {process.returncode}: {reason}"
        ) from None
