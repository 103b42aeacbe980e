"""`ringrift stop`: stop the node on this machine."""

import socket
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.shared.submit import Yes, confirm_warnings
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    fail,
    parse_duration,
    print_json,
    resolve_target_directory,
    warn,
)
from ringrift.connection.addresses import is_user_directory
from ringrift.wire.impact import stop_warnings

if TYPE_CHECKING:
    import psutil

    from ringrift.wire.views import StatusView

CONNECT_TIMEOUT_S = 2.0
POLL_INTERVAL_S = 0.1


def stop(
    # `restart` and `drain` take a node name, so explain why this command does not.
    node: Annotated[str | None, Parameter(help="Not supported.", show=False)] = None,
    /,
    *,
    timeout: Annotated[
        str, Parameter(help="Exit with code 1 if the node has not stopped in this time.")
    ] = "2m",
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Stop the local node and its sentinel gracefully, and wait until both have exited."""
    from ringrift.ops.node_processes import find_node_processes

    timeout_s = parse_duration(timeout, "--timeout", minimum="1s", maximum="1d")
    directory = _resolve_local_directory(target, node)
    sentinels, nodes = find_node_processes(directory)
    was_running = bool(sentinels or nodes)
    if was_running:
        confirm_stop(directory, yes=yes)
        _terminate(sentinels or nodes)
        print("Stopping the node; running jobs are saving their results.", file=sys.stderr)
        _wait_for_exit([*sentinels, *nodes], timeout_s)
    elif _is_socket_in_use(directory):
        fail(
            f"A node is running in {directory}, but its sentinel was not found. If it belongs to "
            "another user, a container or `ringrift learn`, stop it there",
            1,
        )
    if as_json:
        print_json({"data": str(directory), "was_running": was_running})
    else:
        print("Stopped." if was_running else f"No node is running in {directory}.")


def confirm_stop(directory: Path, *, yes: bool) -> None:
    """Warn if stopping a running node would break the quorum, and confirm on a terminal."""
    if (status := _fetch_status(directory)) is None:
        warn("the node is not responding, so the effect on the quorum is unknown.")
    else:
        confirm_warnings(stop_warnings(status), yes=yes)


def _resolve_local_directory(target: Target, node: str | None) -> Path:
    directory = resolve_target_directory(target.profile, target.data)
    if node is not None or target.url is not None or is_user_directory(directory):
        fail(
            "`ringrift stop` stops only a local node. Run it on the node's machine without a name "
            "or --url, or stop a remote node's jobs with `ringrift drain NODE`",
            2,
        )
    return directory


def _is_socket_in_use(directory: Path) -> bool:
    """Return whether any process listens on the node's socket, even if it does not respond."""
    from ringrift.client import node_socket_path

    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(CONNECT_TIMEOUT_S)
        try:
            probe.connect(str(node_socket_path(directory)))
        except (FileNotFoundError, NotADirectoryError, ConnectionRefusedError):
            return False
        except (BlockingIOError, TimeoutError):  # The listener's queue is full.
            return True
        except OSError as error:
            fail(f"Cannot check {directory}: {error.strerror}. Run the command as its owner", 1)
    return True


def _fetch_status(directory: Path) -> "StatusView | None":
    from ringrift.client import Client, ClientError, node_socket_path

    with suppress(ClientError), Client(node_socket_path(directory)) as client:
        return client.status()
    return None


def _terminate(processes: "list[psutil.Process]") -> None:
    import psutil

    for process in processes:
        try:
            process.terminate()
        except psutil.NoSuchProcess:
            continue
        except psutil.AccessDenied:
            fail(f"Process {process.pid} belongs to another user. Run the command as that user", 1)


def _wait_for_exit(processes: "list[psutil.Process]", timeout_s: int) -> None:
    from ringrift.ops.node_processes import has_exited

    deadline = time.monotonic() + timeout_s
    while running := [process for process in processes if not has_exited(process)]:
        if time.monotonic() >= deadline:
            fail(
                f"Timed out after {timeout_s} s; process {running[0].pid} is still shutting down. "
                "Run the command again to keep waiting",
                1,
            )
        time.sleep(POLL_INTERVAL_S)
