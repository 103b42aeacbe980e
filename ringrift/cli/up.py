"""`ringrift node` and `ringrift up`: a node kept alive, and one command that also shows it.

Without a terminal `up` writes lines: news when it happens (a network trained, a match finished, a
decision with its reasons, a fault), and every ten seconds how things are.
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
from typing import TYPE_CHECKING, Final

from ringrift.cli.join_token import JoinFile, TokenSource
from ringrift.cli.startup import check_start, join_if_needed
from ringrift.cli.target import (
    DEFAULT_PROFILE,
    AutoProfile,
    DataDirectory,
    PortOffset,
    fail,
    resolve_directory,
    warn,
)
from ringrift.processes import PYTHON
from ringrift.tui import text
from ringrift.wire.views import EventView, ModelsView, ModelView, StatusView

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.node.runtime.profile_selection import ProfileChoice


def sentinel_command(profile: str, data: Path, port_offset: int) -> list[str]:
    """The command that runs a node under its sentinel."""
    options = ["--profile", profile, "--data", str(data), "--port-offset", str(port_offset)]
    return [*PYTHON, "-m", "ringrift.node.lifecycle.sentinel", *options]


def node(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
) -> None:
    """Join a cluster if a token is given, then replace this process with the node's sentinel."""
    token = TokenSource.take(join_file)
    directory = resolve_directory(profile or DEFAULT_PROFILE, data)
    if profile is None:
        profile, why = _suited(directory)
        print(f"Profile {profile}: {why}. --profile names another.")
    if data is None:
        print(f"Data directory: {directory}", file=sys.stderr)
    if token.is_given:
        with _exit_on_signals():
            join_if_needed(directory, token, profile)
    if announcement := check_start(directory, is_default=data is None):
        _require_settings(profile)
        print(announcement, file=sys.stderr, flush=True)
    command = sentinel_command(profile, directory, port_offset)
    sys.stdout.flush()
    os.execv(command[0], command)  # the sentinel is the process that signals are meant for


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


def _suited(directory: Path) -> "ProfileChoice":
    """The profile of a node that was given none; its directory is called as if it were a laptop's,
    so that every verb finds it there."""
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.node.runtime.hardware import choose_default_profile

    return choose_default_profile(NodePaths(directory))


STATUS_INTERVAL_S: Final = 10.0
# Not EVENT_LOOP_BLOCKED: on a busy laptop it says nothing that a stranger could act on.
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


@dataclass(slots=True)
class LiveView:
    """What has been told already; `look` returns what has not."""

    _told: dict[str, ModelView] | None = None
    _last_pulse: float | None = None
    _silent: bool = False
    last_seq: int | None = None
    """The newest event that was taken in; None before any, when the newest are to be asked."""

    def update(
        self, status: StatusView, models: ModelsView, events: Iterable[EventView], now: float
    ) -> list[str]:
        """Lines to print after this look; `now` is any clock in seconds."""
        first = self._told is None
        happened = [(text.clock(event.at), event.text) for event in self._happened(events)]
        here = text.clock(status.at)
        if self._silent:
            self._silent = False
            happened.append((here, "the node answers again"))
        news = _greeting(status, models) if first else self._news(models)
        stamped = [*([] if first else happened), *((here, line) for line in news)]
        self._told = {model.sha256: model for model in models.models}
        if self._last_pulse is None or now - self._last_pulse >= STATUS_INTERVAL_S:
            self._last_pulse = now
            stamped.append((here, format_status_line(status)))
        return [f"{at}  {line}" for at, line in stamped]

    def report_unreachable(self, problem: str) -> list[str]:
        """Lines to print when the node did not answer: once, until it answers again."""
        if self._silent:
            return []
        self._silent = True
        return [f"          no answer: {problem}"]

    def _happened(self, events: Iterable[EventView]) -> Iterator[EventView]:
        for event in events:
            if self.last_seq is not None and event.seq <= self.last_seq:
                continue
            self.last_seq = event.seq
            if event.name in PRINTED_EVENTS:
                yield event

    def _news(self, models: ModelsView) -> Iterator[str]:
        assert self._told is not None
        for model in models.models:
            known = self._told.get(model.sha256)
            if known is None:
                yield format_new_model(model)
            old = {} if known is None else {match.opponent: match for match in known.matches}
            changed = [match for match in model.matches if old.get(match.opponent) != match]
            for match in changed:
                yield (
                    f"evaluated {_name(model)} against {text.player(match.opponent)}: won "
                    f"{match.wins} of {match.games} = {100 * match.score:.1f} % "
                    f"(95 % bounds {100 * match.low:.1f} to {100 * match.high:.1f} %, "
                    f"{match.openings} openings)"
                )
            if model.verdict is not None and (known is None or known.verdict != model.verdict):
                yield from format_verdict(model)
                yield from format_ratings(models, model.config)


def format_status_line(status: StatusView) -> str:
    """How things stand, on one line."""
    parts: list[str] = []
    for config in status.configs:
        if config.games == 0 and config.mode == "paused":
            continue
        words = f"{config.name}: {text.count(config.games)} games"
        if config.games_per_s is not None:
            words += f" at {text.rate(config.games_per_s)}"
        words += f", generation {config.generation}"
        words += f", {text.count(config.games_since_training)} games since it was trained"
        if config.champion is not None:
            rating = text.elo(config.champion_rating)
            words += f", champion {text.player(config.champion)} Elo {rating}"
        parts.append(words + (" (paused)" if config.mode == "paused" else ""))
    for work in status.work:
        if work.state == "claimed":
            done = work.progress
            how = f"{done.done}/{done.total} {done.unit}" if done else "starting"
            parts.append(f"{work.kind} #{work.id} {how}")
    waiting = [stage for stage in status.stages if stage.state == "blocked"]
    parts += [f"{stage.name} is blocked: {stage.reason}" for stage in waiting]
    if status.healthy is False:
        parts.append(f"unhealthy: {status.reason}")
    elif status.healthy is None:
        parts.append(status.reason)
    problems = (each for each in status.problems or () if each.severity == "problem")
    parts += [f"{problem.what}: {problem.because}" for problem in problems]
    return " | ".join(parts) or "waiting for the first work"


def format_new_model(model: ModelView) -> str:
    """One line on a new network."""
    fit = model.training
    if fit is None:
        return f"new network {_name(model)}" + (f", {model.origin}" if model.origin else "")
    held = ""
    if fit.holdout_policy_loss is not None and fit.holdout_value_loss is not None:
        held = f", held out {fit.holdout_policy_loss:.3f} and {fit.holdout_value_loss:.3f}"
    return (
        f"trained {_name(model)} on {fit.rows:,} rows in {fit.steps:,} steps, "
        f"{text.age(fit.seconds)}: policy loss {fit.policy_loss:.3f}, value loss "
        f"{fit.value_loss:.3f}{held}, each new row drawn {fit.reuse:.1f} times"
    )


def format_verdict(model: ModelView) -> Iterator[str]:
    """A promotion or rejection with every reason."""
    verdict = model.verdict
    assert verdict is not None
    against = "" if verdict.against is None else f" against {text.player(verdict.against)}"
    why = "" if verdict.checks else f": {verdict.reason}"
    yield f"{verdict.decision.upper()} {_name(model)}{against}{why}"
    marks = {True: "passed", False: "FAILED", None: "noted"}
    for check in verdict.checks:
        yield f"    {marks[check.passed]:<7} {check.name}: {check.actual}, needed {check.required}"


def format_ratings(models: ModelsView, config: str) -> Iterator[str]:
    """The ladder of a configuration, strongest first, baselines among the networks."""
    rated = [(text.player(m.sha256), m.rating) for m in models.models if m.config == config]
    rated += list(models.baselines.get(config, {}).items())
    known = [(name, rating) for name, rating in rated if rating.elo is not None]
    known.sort(key=lambda pair: -(pair[1].elo or 0.0))
    if known:
        ladder = ", ".join(f"{name} {text.elo(rating)}" for name, rating in known[:8])
        yield f"    Elo ± standard error ({models.anchor} = {models.anchor_elo:.0f}): {ladder}"


def _greeting(status: StatusView, models: ModelsView) -> Iterator[str]:
    games = sum(config.games for config in status.configs)
    names = ", ".join(config.name for config in status.configs if config.mode == "active")
    trains = f", trains {names}" if names else ""
    yield f"node {status.name} ({status.profile}), process {status.pid}{trains}"
    if games or models.models:
        yield f"continuing: {games:,} games and {len(models.models)} networks so far"
        for config in sorted({model.config for model in models.models}):
            yield from format_ratings(models, config)


def _name(model: ModelView) -> str:
    return f"{model.config} generation {model.generation} ({text.player(model.sha256)})"


START_TIMEOUT_S = 60.0
START_ERROR_GRACE_S = 10.0
"""How long a node that has said what is wrong may take to answer all the same."""
ERROR_PREFIX = "ringrift: "
"""How the sentence begins by which a node or its sentinel says that."""
STOP_TIMEOUT_S = 120.0
POLL_INTERVAL_S = 2.0
LOG_NAME = "up.log"


@dataclass(frozen=True, slots=True)
class _Started:
    """The sentinel that this command started; its words begin at `begun` in the file `log`."""

    process: "subprocess.Popen[bytes]"
    log: Path
    log_offset: int

    def last_message(self) -> str:
        """Return the last plain-text line of this run's log, or an empty string."""
        try:
            with self.log.open("rb") as file:
                size = file.seek(0, os.SEEK_END)
                start = (
                    self.log_offset if size >= self.log_offset else 0
                )  # the log may have been rotated
                file.seek(max(start, size - MAX_LOG_TAIL_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError as error:
            return f"cannot read {self.log} ({error.strerror}); check the data directory"
        sentences = (_sentence(line) for line in reversed(lines))
        return next((each for each in sentences if each), "")


MAX_LOG_TAIL_BYTES = 1 << 16


def _sentence(line: str) -> str:
    """A line without the frame of a traceback; empty if it is a record of the log."""
    return "" if line.startswith('{"') else line.strip(" |+-")


def up(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
) -> None:
    """Start a node, or attach to the one that runs, and show it until told to end."""
    from ringrift.client import Client, node_socket_path
    from ringrift.node.runtime.variables import variable_warnings

    token = TokenSource.take(join_file)
    directory, why = resolve_directory(profile or DEFAULT_PROFILE, data), ""
    if profile is None:
        profile, why = _suited(directory)
    else:
        _require_settings(profile)
    _obey_signals()
    child: _Started | None = None
    try:
        if token.is_given:
            join_if_needed(directory, token, profile)
        with Client(node_socket_path(directory)) as client:
            if _running(client):
                _tell(f"A node already runs in {directory}: attaching, it is left running.")
            else:
                _require_settings(profile, why)
                for warning in variable_warnings(os.environ):
                    warn(warning)
                notes = [f"Profile {profile}: {why}."] if why else []
                if announcement := check_start(directory, is_default=data is None):
                    notes.append(announcement)
                child = _start(profile, directory, port_offset, notes)
                _await_answer(client, child)
            _watch(client, child)
    except KeyboardInterrupt:
        pass  # this is how the command is meant to end
    finally:
        if child is not None:
            _stop(child.process)


def _tell(line: str) -> None:
    """Print a line; raises BrokenPipeError when nobody can read it any more."""
    try:
        print(line, flush=True)
    except OSError as error:  # of a terminal that was closed it is another one
        raise BrokenPipeError(error.errno, error.strerror) from error


def _obey_signals() -> None:
    asked = False

    def interrupt(*_: object) -> None:
        nonlocal asked
        if not asked:  # a terminal that closes sends several, and the node is still to be ended
            asked = True
            raise KeyboardInterrupt

    # SIGINT too: a shell without job control starts its background jobs with it ignored.
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # else it was started by nohup
        signal.signal(signal.SIGHUP, interrupt)


def _require_settings(profile: str, why: str = "") -> None:
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        load_settings(profile, os.environ)
    except SettingsError as error:
        fail(f"{error} {why and f'{why.capitalize()}; --profile names another.'}".rstrip(), 2)


def _running(client: "Client") -> bool:
    from ringrift.client import ClientError, NotRunningError

    try:
        client.status()
    except NotRunningError:
        return False
    except ClientError:
        return True  # something answers: it is starting, or of another version
    return True


def _start(profile: str, directory: Path, port_offset: int, notes: list[str]) -> _Started:
    from ringrift.doctor.node import check_directory as examined

    try:
        found = examined(directory)
        if found.state == "failed":
            fail(f"The data directory {directory} cannot be used: {found.cause}; {found.fix}", 2)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        log = (directory / LOG_NAME).open("ab")
    except OSError as error:
        fail(f"The data directory {directory} cannot be used: {error.strerror}; choose --data.", 2)
    with log:
        begun = log.seek(0, os.SEEK_END)
        _tell(" ".join([f"Starting a node in {directory} (log file: {LOG_NAME}).", *notes]))
        # Its own session: Ctrl-C reaches this command alone, which then ends the node in order.
        process = subprocess.Popen(
            sentinel_command(profile, directory, port_offset),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    return _Started(process, directory / LOG_NAME, begun)


def _await_answer(client: "Client", child: _Started) -> None:
    from ringrift.client import ClientError

    started = time.monotonic()
    deadline = started + START_TIMEOUT_S
    problem, explained = "", False
    while time.monotonic() < deadline:
        _require_alive(child)
        try:
            client.status()
            client.models()
        except ClientError as error:
            problem = str(error)
        else:
            return
        if not explained and child.last_message().startswith(ERROR_PREFIX):
            # Its sentinel tries again and again, which helps against what passes by itself only.
            explained = True
            deadline = min(deadline, time.monotonic() + START_ERROR_GRACE_S)
        time.sleep(0.2)
    waited = time.monotonic() - started
    fail(f"The node did not answer within {waited:.0f} s: {child.last_message() or problem}", 1)


def _require_alive(child: _Started | None) -> None:
    code = None if child is None else child.process.poll()
    if child is not None and code is not None:
        last = child.last_message() or f"it said nothing; see {child.log}."
        fail(f"The node ended with exit status {code}: {last}", 2 if code == 2 else 1)


def _watch(client: "Client", child: _Started | None) -> None:
    if sys.stdin.isatty() and sys.stdout.isatty():
        import asyncio

        from ringrift.tui.run import attach

        asyncio.run(attach(client.address, owns_node=child is not None))
        return
    from ringrift.client import ClientError

    view = LiveView()
    while True:
        _require_alive(child)
        try:
            status, models = client.status(), client.models()
            events = client.recent_events(1000, view.last_seq)
        except ClientError as error:
            lines = view.report_unreachable(str(error))
        else:
            lines = view.update(status, models, events, time.monotonic())
        for line in lines:
            _tell(line)
        time.sleep(POLL_INTERVAL_S)


def _stop(child: "subprocess.Popen[bytes]") -> None:
    if child.poll() is not None:
        return
    child.send_signal(signal.SIGTERM)  # first of all: whoever is told may be gone
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    _tell_anybody("Stopping the node: its children hand in what they have.")
    try:
        code = child.wait(STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        fail(f"The node (process {child.pid}) still works after {STOP_TIMEOUT_S:.0f} s.", 1)
    except KeyboardInterrupt:
        fail(f"Not waiting: the node (process {child.pid}) ends by itself.", 1)
    _tell_anybody("Stopped." if code == 0 else f"The node ended with exit status {code}.")


def _tell_anybody(line: str) -> None:
    """Print a line, on standard error if the reader of a pipe has left."""
    try:
        _tell(line)
    except BrokenPipeError:
        out = sys.stdout.fileno()
        with Path(os.devnull).open("wb") as nobody:
            os.dup2(nobody.fileno(), out)
            sys.stdout.flush()  # a buffer may still hold what the reader did not take
        os.dup2(sys.stderr.fileno(), out)
        with suppress(BrokenPipeError):  # of a terminal that is closed neither is read
            _tell(line)
