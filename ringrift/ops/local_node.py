"""Wait for this machine's node to start, and restart it around a change to its data directory."""

import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.lock import LockHeldError
from ringrift.client import Client, ClientError, RefusedError
from ringrift.ops import Reporter
from ringrift.ops.node_processes import find_node_processes, is_node_expected
from ringrift.ops.sentinel import POLL_INTERVAL_S, START_TIMEOUT_S, STOP_TIMEOUT_S
from ringrift.settings.directory import lock_data_directory
from ringrift.settings.location.contents import (
    holds_node,
    holds_standalone_node,
    holds_user_credentials,
    is_unserved,
)
from ringrift.settings.location.locate import Need, locate_usable
from ringrift.settings.location.paths import NodePaths, PathError
from ringrift.settings.start_hold import hold_start
from ringrift.wire.actions import RestartNode
from ringrift.wire.views import StatusView


def await_starting_node(
    profile: str | None, data: Path | None, need: Need, reporter: Reporter
) -> None:
    """Wait until a node that is being started responds. Return immediately if there is none."""

    def is_settled() -> bool:
        # Locate it each time, because a new node's directory does not exist yet.
        paths = NodePaths(locate_usable(profile, data, lambda _: None, need))
        if holds_user_credentials(paths) or _read_status(paths) is not None:
            return True
        is_known = data is not None or holds_node(paths)
        return not is_node_expected(paths.data if is_known else None)

    def stays_settled() -> bool:
        # A process has no command line at the moment when `ringrift node` becomes the sentinel.
        was_settled = is_settled()
        time.sleep(POLL_INTERVAL_S)
        return was_settled and is_settled()

    if not is_settled():
        reporter.note("Waiting for the node to start.")
        _wait_until(stays_settled, START_TIMEOUT_S)


def is_supervised(paths: NodePaths) -> bool:
    """Return whether a sentinel runs the directory's node."""
    return bool(find_node_processes(paths.data).sentinels)


@contextmanager
def lock_for_setup(paths: NodePaths, reporter: Reporter) -> Generator[None]:
    """Lock the data directory. A running standalone node stops first, and restarts afterwards.

    Raises:
        UserError: Any other node is running, or the node did not stop.
    """
    if not (holds_standalone_node(paths) and is_supervised(paths)):
        with lock_data_directory(paths):
            yield
        return
    reporter.note("Restarting the node; running jobs are saving their results.")
    with hold_start(paths), ExitStack() as stack:
        _take_lock_from_node(paths, stack)
        yield
    if not _wait_until(lambda: _is_ready(paths), START_TIMEOUT_S):
        reporter.warn("the node is not ready yet. If that lasts, run `ringrift doctor`.")


def _take_lock_from_node(paths: NodePaths, stack: ExitStack) -> None:
    is_requested = False

    def try_lock() -> bool:
        nonlocal is_requested
        try:
            stack.enter_context(lock_data_directory(paths))
        except PathError as error:
            if not isinstance(error.__cause__, LockHeldError):
                raise
            is_requested = is_requested or _request_restart(paths)
            return False
        return True

    if not _wait_until(try_lock, STOP_TIMEOUT_S):
        raise UserError(
            f"The node in {paths.data} did not stop. Run `ringrift stop`, and try again",
            exit_code=1,
        )


def _request_restart(paths: NodePaths) -> bool:
    """Return whether the node accepted the request. Raises `RefusedError` if it never will."""
    status = _read_status(paths)
    if status is None or status.readiness != "ready":
        return False  # The request would apply to the previous boot.
    try:
        with Client(paths.socket) as client:
            client.act(RestartNode(node=status.node_id))
    except ClientError as error:
        if isinstance(error, RefusedError) and error.status < 500:
            raise
        return False
    return True


def _is_ready(paths: NodePaths) -> bool:
    status = _read_status(paths)
    return status is not None and status.readiness == "ready"


def _read_status(paths: NodePaths) -> StatusView | None:
    if not is_unserved(paths.socket):
        with suppress(ClientError), Client(paths.socket) as client:
            return client.status()
    return None


def _wait_until(is_done: Callable[[], bool], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while not is_done():
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_INTERVAL_S)
    return True
