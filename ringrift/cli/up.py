"""`ringrift node` and `ringrift up`: run a supervised node, optionally with its dashboard.

Without a terminal or with TERM=dumb, `up` prints new models, evaluations, promotion decisions and
failures as they happen, and a status line every ten seconds.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from ringrift.base.processes import PYTHON
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AutoProfile,
    DataDirectory,
    PortOffset,
    fail,
    resolve_directory,
    warn,
)
from ringrift.ops.join_token import JoinFile, TokenSource
from ringrift.ops.startup import check_start, join_if_needed
from ringrift.present import text
from ringrift.wire.events import event_level
from ringrift.wire.views import EventView, ModelQuery, ModelsView, ModelView, StatusView

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.node.runtime.profile_selection import ProfileChoice


def sentinel_command(profile: str, data: Path, port_offset: int) -> list[str]:
    """Return the command line that runs a node under its sentinel."""
    options = ["--profile", profile, "--data", str(data), "--port-offset", str(port_offset)]
    return [*PYTHON, "-m", "ringrift.node.lifecycle.sentinel", *options]


def node(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
    create: Annotated[
        bool,
        Parameter(help="Create a standalone node in an unused data directory, or else exit 2."),
    ] = True,
) -> None:
    """Join a cluster if a token is given, then replace this process with the node's sentinel."""
    from ringrift.node.lifecycle.notify import keep_service_alive

    token = TokenSource.take(join_file)
    directory = resolve_directory(profile or DEFAULT_PROFILE, data)
    if profile is None:
        profile, reason = _choose_profile(directory)
        print(f"Profile {profile}: {reason}. Use --profile to override.")
    if data is None:
        print(f"Data directory: {directory}", file=sys.stderr)
    if token.is_given:
        with _exit_on_signals(), keep_service_alive("Waiting to join the cluster"):
            join_if_needed(directory, token, profile)
    if announcement := check_start(directory, is_default=data is None):
        if not create:
            fail(
                f"{directory} holds no node, and --no-create forbids creating a cluster. Mount its "
                "disk, pass --join-file, or run `ringrift init`",
                2,
            )
        _require_settings(profile)
        print(announcement, file=sys.stderr, flush=True)
    command = sentinel_command(profile, directory, port_offset)
    sys.stdout.flush()
    os.execv(command[0], command)  # Signals must go directly to the sentinel.


@contextmanager
def _exit_on_signals() -> Generator[None]:
    """Exit with code 0 on SIGTERM or SIGINT, as a running node does, even as PID 1."""

    def stop(*_: object) -> None:
        sys.exit(0)

    numbers = (signal.SIGTERM, signal.SIGINT)
    previous = {number: signal.signal(number, stop) for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _choose_profile(directory: Path) -> "ProfileChoice":
    """Choose a profile if `--profile` was omitted.

    The data directory keeps its default name, so that other commands find it without options.
    """
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.node.runtime.hardware import choose_default_profile

    return choose_default_profile(NodePaths(directory))


STATUS_INTERVAL_S: Final = 10.0
# EVENT_LOOP_BLOCKED is omitted because it is not actionable on a busy laptop.
PRINTED_EVENTS: Final = {
    "WORK_FAILED",
    "WORK_RETURNED",
    "LOOP_FAILED",
    "NODE_STARTED",
    "NODE_MODE_CHANGED",
    "NODE_RESTART_REQUESTED",
    "CONFIG_MODE_CHANGED",
    "WORK_CANCELLED",
    "GENERATOR_CHANGED",
}
WATCHED_MODELS = ModelQuery(limit=50, current=True)
"""The models whose results are printed. Older ones rarely change."""


@dataclass(slots=True)
class LiveView:
    """Plain-text progress output that reports each change once."""

    _known_models: dict[str, ModelView] | None = None
    _last_status_at: float | None = None
    _unreachable: bool = False
    last_seq: int | None = None
    """Sequence number of the last event seen, or None if no event has been received."""

    def update(
        self, status: StatusView, models: ModelsView, events: Iterable[EventView], now: float
    ) -> list[str]:
        """Return the lines to print after a poll. `now` is a monotonic time in seconds."""
        first = self._known_models is None
        entries = [(text.clock(event.at), event.text) for event in self._filter_new_events(events)]
        timestamp = text.clock(status.at)
        if self._unreachable:
            self._unreachable = False
            entries.append((timestamp, "the node is responding again"))
        updates = _format_intro(status, models) if first else self._format_model_changes(models)
        stamped = [*([] if first else entries), *((timestamp, line) for line in updates)]
        self._known_models = {model.sha256: model for model in models.models}
        if self._last_status_at is None or now - self._last_status_at >= STATUS_INTERVAL_S:
            self._last_status_at = now
            stamped.append((timestamp, format_status_line(status)))
        return [f"{at}  {line}" for at, line in stamped]

    def report_unreachable(self, problem: str) -> list[str]:
        """Return the lines to print after a failed poll. Each outage is reported once."""
        if self._unreachable:
            return []
        self._unreachable = True
        return [f"          no response: {problem}"]

    def _filter_new_events(self, events: Iterable[EventView]) -> Iterator[EventView]:
        for event in events:
            if self.last_seq is not None and event.seq <= self.last_seq:
                continue
            self.last_seq = event.seq
            if event.name in PRINTED_EVENTS and event_level(event.name, event.fields) != "debug":
                yield event

    def _format_model_changes(self, models: ModelsView) -> Iterator[str]:
        assert self._known_models is not None
        newest = {model.config: model.generation for model in self._known_models.values()}
        for model in models.models:
            known = self._known_models.get(model.sha256)
            if known is None:
                if model.generation < newest.get(model.config, 0):
                    continue  # An old model has entered the list, for example after a rollback.
                yield format_new_model(model)
            old = () if known is None else (*known.matches, *known.rating_matches)
            changed = [
                match for match in (*model.matches, *model.rating_matches) if match not in old
            ]
            for match in changed:
                yield (
                    f"evaluated {_format_model_name(model)} against {text.player(match.opponent)}: "
                    "won "
                    f"{match.wins} of {match.games} = {100 * match.score:.1f}% "
                    f"(95% CI {100 * match.low:.1f} to {100 * match.high:.1f}%, "
                    f"{match.openings} openings)"
                )
            if model.verdict is not None and (known is None or known.verdict != model.verdict):
                yield from format_verdict(model)
                yield from format_ratings(models, model.config)


def format_status_line(status: StatusView) -> str:
    """Summarize the node's status on one line."""
    parts: list[str] = []
    for config in status.configs:
        if config.waits_for or (config.games == 0 and config.mode == "paused"):
            continue
        summary = f"{config.name}: {text.count(config.games)} games"
        if config.current_games_per_s is not None:
            summary += f" at {text.rate(config.current_games_per_s)}"
        summary += f", generation {config.generation}"
        summary += f", {text.count(config.games_since_training)} games since it was trained"
        if config.champion is not None:
            rating = text.elo(config.champion_rating)
            rating += "" if rating == text.UNKNOWN else " (95%)"
            summary += f", champion {text.player(config.champion)} Elo {rating}"
        parts.append(summary + (" (paused)" if config.mode == "paused" else ""))
    for source in dict.fromkeys(config.waits_for for config in status.configs if config.waits_for):
        names = [config.name for config in status.configs if config.waits_for == source]
        subject = names[0] if len(names) == 1 else f"{len(names)} configurations"
        parts.append(f"{subject}: waiting for a model from {source}")
    for work in status.work:
        if work.state == "claimed":
            progress = work.progress
            detail = f"{progress.done}/{progress.total} {progress.unit}" if progress else "starting"
            parts.append(f"{work.kind} #{work.id} {detail}")
    waiting = [stage for stage in status.stages if stage.state == "blocked"]
    parts += [f"{stage.name} is blocked: {stage.reason}" for stage in waiting]
    if status.healthy is False:
        parts.append(f"unhealthy: {status.reason}")
    elif status.healthy is None:
        parts.append(status.reason)
    problems = (each for each in status.problems or () if each.severity == "problem")
    parts += [f"{problem.what}: {problem.because}" for problem in problems]
    return " | ".join(parts) or "waiting for work"


def format_new_model(model: ModelView) -> str:
    """Describe a new model and its training metrics on one line."""
    metrics = model.training
    if metrics is None:
        return f"new model {_format_model_name(model)}" + (
            f", {model.origin}" if model.origin else ""
        )
    validation = ""
    if metrics.holdout_policy_loss is not None and metrics.holdout_value_loss is not None:
        validation = (
            f", validation {metrics.holdout_policy_loss:.3f} and {metrics.holdout_value_loss:.3f}"
        )
    return (
        f"trained {_format_model_name(model)} on {metrics.rows:,} samples in {metrics.steps:,} "
        "steps, "
        f"{text.age(metrics.seconds)}: policy loss {metrics.policy_loss:.3f}, value loss "
        f"{metrics.value_loss:.3f}{validation}, sample reuse {metrics.reuse:.1f}"
    )


def format_verdict(model: ModelView) -> Iterator[str]:
    """Yield a promotion decision and the result of each check."""
    verdict = model.verdict
    assert verdict is not None
    against = "" if verdict.against is None else f" against {text.player(verdict.against)}"
    reason = "" if verdict.checks else f": {verdict.reason}"
    yield f"{verdict.decision.upper()} {_format_model_name(model)}{against}{reason}"
    marks = {True: "passed", False: "FAILED", None: "noted"}
    for check in verdict.checks:
        yield f"    {marks[check.passed]:<7} {check.name}: {check.actual}, needed {check.required}"


def format_ratings(models: ModelsView, config: str) -> Iterator[str]:
    """Yield a line with a configuration's highest-rated models and baselines."""
    rated = [(text.player(m.sha256), m.rating) for m in models.models if m.config == config]
    rated += list(models.baselines.get(config, {}).items())
    known = [(name, rating) for name, rating in rated if rating.elo is not None]
    known.sort(key=lambda pair: -(pair[1].elo or 0.0))
    if known:
        ladder = ", ".join(f"{name} {text.elo(rating)}" for name, rating in known[:8])
        yield f"    Elo ± 95% interval ({models.anchor} = {models.anchor_elo:.0f}): {ladder}"


def _format_intro(status: StatusView, models: ModelsView) -> Iterator[str]:
    games = sum(config.games for config in status.configs)
    names = ", ".join(config.name for config in status.configs if config.mode == "active")
    trains = f", training {names}" if names else ""
    yield f"node {status.name} ({status.profile}), process {status.pid}{trains}"
    if games or models.models:
        count = sum(models.counts.values()) or len(models.models)
        yield f"resuming: {games:,} games and {count} models so far"
        for config in sorted({model.config for model in models.models}):
            yield from format_ratings(models, config)


def _format_model_name(model: ModelView) -> str:
    return f"{model.config} generation {model.generation} ({text.player(model.sha256)})"


START_TIMEOUT_S = 60.0
START_ERROR_GRACE_S = 10.0
"""Time that a node has to start responding after it logs a startup error."""
ERROR_PREFIX = "ringrift: "
"""Prefix of the startup errors that a node or its sentinel prints."""
STOP_TIMEOUT_S = 120.0
POLL_INTERVAL_S = 2.0
LOG_NAME = "up.log"


@dataclass(frozen=True, slots=True)
class _SentinelProcess:
    """The sentinel that this command started. Its output begins at `log_offset` in `log`."""

    process: "subprocess.Popen[bytes]"
    log: Path
    log_offset: int

    def read_last_message(self) -> str:
        """Return the last plain-text line of this run's log, or an empty string."""
        try:
            with self.log.open("rb") as file:
                size = file.seek(0, os.SEEK_END)
                # The log may have been rotated.
                start = self.log_offset if size >= self.log_offset else 0
                file.seek(max(start, size - MAX_LOG_TAIL_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError as error:
            return f"cannot read {self.log} ({error.strerror}); check the data directory"
        messages = (_extract_message(line) for line in reversed(lines))
        return next((each for each in messages if each), "")


MAX_LOG_TAIL_BYTES = 1 << 16


def _extract_message(line: str) -> str:
    """Strip traceback borders from a line. Return an empty string for a JSON log record."""
    return "" if line.startswith('{"') else line.strip(" |+-")


def up(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
) -> None:
    """Start a node or attach to a running one, and show its progress until interrupted."""
    from ringrift.client import Client, node_socket_path
    from ringrift.node.runtime.variables import list_variable_warnings

    token = TokenSource.take(join_file)
    directory, reason = resolve_directory(profile or DEFAULT_PROFILE, data), ""
    if profile is None:
        profile, reason = _choose_profile(directory)
    else:
        _require_settings(profile)
    _install_signal_handlers()
    sentinel: _SentinelProcess | None = None
    try:
        if token.is_given:
            join_if_needed(directory, token, profile)
        with Client(node_socket_path(directory)) as client:
            if _is_running(client):
                _print_line(
                    f"Attaching to the node in {directory}. It keeps running when you exit."
                )
            else:
                _require_settings(profile, reason)
                for warning in list_variable_warnings(os.environ):
                    warn(warning)
                notes = [f"Profile {profile}: {reason}."] if reason else []
                if announcement := check_start(directory, is_default=data is None):
                    notes.append(announcement)
                sentinel = _start_sentinel(profile, directory, port_offset, notes)
                _wait_for_startup(client, sentinel)
            _watch_node(client, sentinel, profile)
    except KeyboardInterrupt:
        pass  # Ctrl-C is the normal way to exit.
    finally:
        if sentinel is not None:
            _stop_sentinel(sentinel.process)


def _print_line(line: str) -> None:
    """Print a line. Raises `BrokenPipeError` if standard output is closed."""
    try:
        print(line, flush=True)
    except OSError as error:  # A closed terminal raises a different OSError.
        raise BrokenPipeError(error.errno, error.strerror) from error


def _install_signal_handlers() -> None:
    stopping = False

    def interrupt(*_: object) -> None:
        nonlocal stopping
        if not stopping:  # A closing terminal sends several signals. Do not abort the shutdown.
            stopping = True
            raise KeyboardInterrupt

    # Set a SIGINT handler because shells without job control make background jobs ignore SIGINT.
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # Respect nohup.
        signal.signal(signal.SIGHUP, interrupt)


def _require_settings(profile: str, reason: str = "") -> None:
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        load_settings(profile, os.environ)
    except SettingsError as error:
        hint = reason and f"\n{reason[0].upper()}{reason[1:]}; use --profile to override."
        fail(f"{error}{hint}", 2)


def _is_running(client: "Client") -> bool:
    from ringrift.client import ClientError, NotRunningError

    try:
        client.status()
    except NotRunningError:
        return False
    except ClientError:
        return True  # The node is still starting, or runs another version.
    return True


def _start_sentinel(
    profile: str, directory: Path, port_offset: int, notes: list[str]
) -> _SentinelProcess:
    from ringrift.doctor.node import check_directory

    try:
        finding = check_directory(directory)
        if finding.state == "failed":
            fail(f"Cannot use data directory {directory}: {finding.cause}; {finding.fix}", 2)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        log = (directory / LOG_NAME).open("ab")
    except OSError as error:
        fail(f"Cannot use data directory {directory}: {error.strerror}; choose another --data.", 2)
    with log:
        log_offset = log.seek(0, os.SEEK_END)
        _print_line(" ".join([f"Starting a node in {directory} (log file: {LOG_NAME}).", *notes]))
        # In a new session, the node does not receive Ctrl-C. This command stops it gracefully.
        process = subprocess.Popen(
            sentinel_command(profile, directory, port_offset),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    return _SentinelProcess(process, directory / LOG_NAME, log_offset)


def _wait_for_startup(client: "Client", sentinel: _SentinelProcess) -> None:
    from ringrift.client import ClientError

    started = time.monotonic()
    deadline = started + START_TIMEOUT_S
    problem, error_logged = "", False
    while time.monotonic() < deadline:
        _require_alive(sentinel)
        try:
            client.status()
            client.models(ModelQuery(limit=1, details=False))
        except ClientError as error:
            problem = str(error)
        else:
            return
        if not error_logged and sentinel.read_last_message().startswith(ERROR_PREFIX):
            # The sentinel keeps retrying, which only helps if the error is transient.
            error_logged = True
            deadline = min(deadline, time.monotonic() + START_ERROR_GRACE_S)
        time.sleep(0.2)
    waited = time.monotonic() - started
    reason = sentinel.read_last_message() or problem
    fail(f"The node did not respond within {waited:.0f} s: {reason}", 1)


def _require_alive(sentinel: _SentinelProcess | None) -> None:
    code = None if sentinel is None else sentinel.process.poll()
    if sentinel is not None and code is not None:
        last = sentinel.read_last_message() or f"no output; see {sentinel.log}."
        fail(f"The node exited with code {code}: {last}", 2 if code == 2 else 1)


def _watch_node(client: "Client", sentinel: _SentinelProcess | None, profile: str) -> None:
    if sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb":
        import asyncio

        from ringrift.cli.dashboard import find_failover_credentials
        from ringrift.tui.run import attach

        credentials = find_failover_credentials(client.address, profile)
        asyncio.run(attach(client.address, owns_node=sentinel is not None, credentials=credentials))
        return
    from ringrift.client import ClientError

    view = LiveView()
    while True:
        if sentinel is not None and sentinel.process.poll() == 0:
            _print_line("The node was stopped.")
            return
        _require_alive(sentinel)
        try:
            status, models = client.status(watch=False), client.models(WATCHED_MODELS)
            events = client.recent_events(1000, view.last_seq)
        except ClientError as error:
            lines = view.report_unreachable(str(error))
        else:
            lines = view.update(status, models, events, time.monotonic())
        for line in lines:
            _print_line(line)
        time.sleep(POLL_INTERVAL_S)


def _stop_sentinel(sentinel: "subprocess.Popen[bytes]") -> None:
    if sentinel.poll() is not None:
        return
    sentinel.send_signal(signal.SIGTERM)  # Signal first, because printing may fail.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    _print_with_fallback("Stopping the node; running jobs are saving their results.")
    try:
        code = sentinel.wait(STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        fail(f"The node (process {sentinel.pid}) is still running after {STOP_TIMEOUT_S:.0f} s.", 1)
    except KeyboardInterrupt:
        fail(f"Stopped waiting. The node (process {sentinel.pid}) is still shutting down.", 1)
    _print_with_fallback("Stopped." if code == 0 else f"The node exited with code {code}.")


def _print_with_fallback(line: str) -> None:
    """Print a line, falling back to standard error if standard output is closed."""
    try:
        _print_line(line)
    except BrokenPipeError:
        out = sys.stdout.fileno()
        with Path(os.devnull).open("wb") as devnull:
            os.dup2(devnull.fileno(), out)
            sys.stdout.flush()  # Discard any buffered output.
        os.dup2(sys.stderr.fileno(), out)
        with suppress(BrokenPipeError):  # A closed terminal breaks both streams.
            _print_line(line)
