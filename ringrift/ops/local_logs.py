"""Read the logs in a data directory without the help of its node."""

import os
from contextlib import suppress
from pathlib import Path

from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.node.runtime.known_secrets import find_node_secrets
from ringrift.node.runtime.log_reader import START, format_cursor, parse_cursor, read_log
from ringrift.node.runtime.preflight import SENTINEL_LOG
from ringrift.settings.directory import NodePaths, PathError, read_identity, read_profile_name
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError
from ringrift.wire.logs import LogLevel, LogsView
from ringrift.wire.redaction import REDACTOR, find_secrets


class LocalLogs:
    """The log files of a data directory. Creating it adds the node's secrets to `REDACTOR`."""

    def __init__(self, data: Path) -> None:
        self.paths = NodePaths(data)
        self.jobs = JobLogFiles(self.paths.job_logs)
        self.sentinel_log = data / SENTINEL_LOG
        self.node_id = "local"
        settings = None
        # The logs are most needed when the identity or the profile is broken.
        with suppress(OSError, PathError):
            if (identity := read_identity(self.paths)) is not None:
                self.node_id = identity.node_id
        with suppress(SettingsError):
            if (profile := read_profile_name(self.paths)) is not None:
                settings = load_settings(profile, os.environ)
        REDACTOR.add_secrets([*find_secrets(os.environ), *find_node_secrets(self.paths, settings)])

    def read(
        self, node: str | None, job: int | None, limit: int, after: str | None, level: LogLevel
    ) -> LogsView | None:
        """Return what `GET /logs` would, or None if this directory does not hold that log.

        The last lines of the node log are merged with the sentinel's, which explain a crash.

        Raises:
            OSError: A log file is unreadable.
        """
        positions = {} if after is None else parse_cursor(after)
        names = (self.node_id, self.node_id.rpartition("-")[0])
        if (next(reversed(positions), node) or self.node_id) not in names:
            return None
        path = self.paths.logs if job is None else self.jobs.path(job)
        page = read_log(path, limit, positions.get(self.node_id), level)
        lines = page.lines
        if job is None and after is None:
            lines += read_log(self.sentinel_log, limit, None, level).lines
            lines = sorted(lines, key=lambda line: line.at or 0)[-limit:]
        if page.end == START and not lines:
            return None
        cursor = format_cursor(positions, self.node_id, page.end)
        return LogsView(node=self.node_id, job=job, lines=tuple(lines), cursor=cursor)
