"""The response body of `GET /logs`."""

from typing import Final, Literal

from ringrift.wire.views import View

LogLevel = Literal["debug", "info", "warning", "error"]
LOG_LEVELS: Final[tuple[LogLevel, ...]] = ("debug", "info", "warning", "error")
"""The levels, from least to most severe."""
DEFAULT_LOG_LINES: Final = 200
MAX_LOG_LINES: Final = 1_000
MAX_JOB_ID: Final = 2**53


class LogLineView(View, frozen=True):
    """One line of a node log or job log. A traceback is a sequence of lines.

    Attributes:
        at: When the line was written, in Unix seconds on the node that wrote it.
        level: The line's severity.
        source: The component that wrote it, such as `worker`, `event` or `job`.
        text: The message, with secrets redacted and control characters escaped.
    """

    at: float | None
    level: LogLevel
    source: str
    text: str


class LogsView(View, frozen=True):
    """The response of `GET /logs`.

    Attributes:
        node: The ID of the node that wrote the log.
        job: The work item's ID, or None for the node log.
        lines: The log lines, oldest first.
        cursor: An opaque position. Pass it as `after` to receive the following lines.
        finished: Whether this is the log of a job that has ended, and no lines follow `cursor`.
    """

    node: str
    job: int | None
    lines: tuple[LogLineView, ...]
    cursor: str
    finished: bool = False
