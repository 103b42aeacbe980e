"""`ringrift up`: run a supervised node, and show its dashboard or its progress as text.

ringrift up
ringrift up --profile cpu --data /srv/ringrift
"""

import os
import signal
import sys
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AutoProfile, DataDirectory, JoinFile, PortOffset
from ringrift.cli.shared.output import Console, warn
from ringrift.cli.shared.streams import discard_output
from ringrift.ops.join_token import TokenSource
from ringrift.ops.sentinel import Sentinel, is_running
from ringrift.ops.startup import check_start, describe_standalone
from ringrift.present.live_view import WATCHED_MODELS, LiveView
from ringrift.registry.connection.addresses import load_proxy
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.locate import locate_usable
from ringrift.settings.logs.files import OUTPUT_LOG

if TYPE_CHECKING:
    from ringrift.client import Client


POLL_INTERVAL_S = 2.0


def up(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
) -> None:
    """Start a node and open its dashboard.

    Creates a standalone node if needed, or joins a cluster if a token is given. Without a terminal
    or with TERM=dumb, prints progress as plain text. Ctrl-C stops the node after its jobs save
    their results; run the command again to resume. If a node is already running in the data
    directory, attaches to it and leaves it running.
    """
    from ringrift.client import Client, node_socket_path
    from ringrift.settings.hardware import choose_default_profile
    from ringrift.settings.variables import list_variable_warnings

    token = TokenSource.take(join_file)
    directory = locate_usable(profile, data, warn)
    if profile is None:
        profile, reason = choose_default_profile(NodePaths(directory))
    else:
        reason = ""
        _check_profile(profile, reason)
    sentinel: Sentinel | None = None
    try:
        with _interrupt_on_signals(), Client(node_socket_path(directory)) as client:
            if token.is_given:
                from ringrift.ops.enrollment import join_if_needed

                join_if_needed(directory, token, profile, Console(), is_default=data is None)
            if is_running(client):
                _print_line(
                    f"Attaching to the node in {directory}. It keeps running when you exit."
                )
            else:
                _check_profile(profile, reason)
                for warning in list_variable_warnings(os.environ):
                    warn(warning)
                notes = [f"Starting a node in {directory} (log file: {OUTPUT_LOG})."]
                notes += [f"Profile {profile}: {reason}."] if reason else []
                if announcement := check_start(directory, warn, is_default=data is None):
                    notes.append(announcement)
                sentinel = Sentinel.start(profile, directory, port_offset)
                _print_line(" ".join(notes))
                if notice := describe_standalone(directory, profile, data):
                    _print_line(notice)
                sentinel.wait_for_startup(client)
            _watch_node(client, sentinel, profile)
    except KeyboardInterrupt:
        pass  # Ctrl-C is the normal way to exit.
    finally:
        if sentinel is not None and sentinel.process.poll() is None:
            code = sentinel.stop(_announce_stop)
            _print_with_fallback("Stopped." if code == 0 else f"The node exited with code {code}.")


def _check_profile(profile: str, reason: str) -> None:
    from ringrift.settings.profile import load_settings
    from ringrift.settings.schema import SettingsError

    try:
        load_settings(profile, os.environ)
    except SettingsError as error:
        hint = reason and f"\n{reason[0].upper()}{reason[1:]}; use --profile to override."
        raise UserError(f"{error}{hint}") from error


def _announce_stop() -> None:
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    _print_with_fallback("Stopping the node; running jobs are saving their results.")


def _print_line(line: str) -> None:
    """Print a line. Raises `BrokenPipeError` if standard output is closed."""
    try:
        print(line, flush=True)
    except OSError as error:  # A closed terminal raises a different OSError.
        raise BrokenPipeError(error.errno, error.strerror) from error


@contextmanager
def _interrupt_on_signals() -> Generator[None]:
    """Raise `KeyboardInterrupt` for the first signal in the block, and ignore all later ones."""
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
    try:
        yield
    finally:
        stopping = True  # A write to a closed terminal can fail before its SIGHUP arrives.


def _watch_node(client: Client, sentinel: Sentinel | None, profile: str) -> None:
    if sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb":
        import asyncio

        from ringrift.registry.connection.failover import find_node
        from ringrift.tui.dashboard.run import attach

        find = partial(find_node, [client.address], load_proxy(profile))
        asyncio.run(attach(client.address, find, owns_node=sentinel is not None))
        return
    from ringrift.client import ClientError

    view = LiveView()
    while True:
        if sentinel is not None:
            if sentinel.process.poll() == 0:
                _print_line("The node was stopped.")
                return
            sentinel.require_alive()
        try:
            status = client.status(watch=False)
            models = client.models(WATCHED_MODELS)
            events = client.recent_events(1000, view.last_seq)
        except ClientError as error:
            lines = view.report_unreachable(str(error))
        else:
            lines = view.update(status, models, events, time.monotonic())
        for line in lines:
            _print_line(line)
        time.sleep(POLL_INTERVAL_S)


def _print_with_fallback(line: str) -> None:
    """Print a line, falling back to standard error if standard output is closed."""
    try:
        _print_line(line)
    except BrokenPipeError:
        discard_output()
        sys.stdout.flush()  # Discard any buffered output.
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        with suppress(BrokenPipeError):  # A closed terminal breaks both streams.
            _print_line(line)
