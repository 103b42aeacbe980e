"""Run a node without a sentinel to restart it: ``python -m ringrift.node``."""

import gc
import os
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial

import structlog
import trio

from ringrift.base.allocator import release_free_memory_periodically, use_single_arena
from ringrift.base.clock import EventLoopClock, MonotonicClock, SystemClock
from ringrift.base.disk import DiskFullError
from ringrift.base.privacy import private_by_default
from ringrift.base.writing import is_disk_full
from ringrift.cluster.state.commands import CommandError
from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, bootstrap
from ringrift.node.lifecycle.environment.rescue import rescue_state
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.options import Options, parse_node_options
from ringrift.node.lifecycle.restarts import (
    EXIT_FAILED,
    EXIT_REFUSED,
    EXIT_STOPPED,
    EXIT_UNAVAILABLE,
)
from ringrift.node.node import Node
from ringrift.node.runtime.garbage_collection import SurvivorFreezer
from ringrift.node.runtime.log_reserve import LogReserve
from ringrift.node.runtime.preflight import describe_os_error, require_usable
from ringrift.node.runtime.startup_errors import is_temporary
from ringrift.settings.logs.setup import print_error, print_warning
from ringrift.settings.start_hold import wait_for_release
from ringrift.settings.variables import list_variable_warnings
from ringrift.wire.problems import kinds
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.text import printable_lines

GIL_SWITCH_INTERVAL_S = 0.0005
"""How long a busy thread may keep the GIL from the event loop, after each of its system calls.

At the default of 5 ms, ten system calls during a rating fit would delay the event loop by 50 ms.
"""

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")


@private_by_default()
def main(arguments: Sequence[str]) -> int:
    """Run a node and return its exit code. Startup errors are printed to stderr."""
    # Imports create about 75,000 permanent objects. Unless they are frozen, every full garbage
    # collection scans them and blocks the event loop for 40 ms.
    gc.collect()
    gc.freeze()
    gc.callbacks.append(SurvivorFreezer(MonotonicClock().now))
    sys.setswitchinterval(GIL_SWITCH_INTERVAL_S)
    use_single_arena()
    try:
        options = parse_node_options(arguments)
        if not options.end_with_stdin:  # Otherwise the sentinel has already warned.
            for warning in list_variable_warnings(os.environ):
                print_warning(warning)
        require_usable(options.paths)
        LogReserve(options.paths.reserve).release_for_startup()
        wait_for_release(options.paths)
        return trio.run(run, options, clock=EventLoopClock())
    except STARTUP_ERRORS as error:
        return _report(EXIT_UNAVAILABLE if is_temporary(error) else EXIT_REFUSED, str(error))
    except CommandError as error:
        return _report(EXIT_REFUSED, _describe_unreadable_log(error))
    except OSError as error:
        if isinstance(error, DiskFullError) or is_disk_full(error):
            return _report(EXIT_FAILED, "the disk is full; free up space for the data directory")
        code = EXIT_FAILED if is_temporary(error) else EXIT_REFUSED
        return _report(code, describe_os_error(error))
    except Exception:  # noqa: BLE001 - the interpreter would print the traceback unredacted
        sys.stderr.write(printable_lines(REDACTOR.redact(traceback.format_exc())))
        return EXIT_FAILED


async def run(options: Options) -> int:
    """Run a node until it stops and return the exit code. Errors from `bootstrap` propagate."""
    with ExitStack() as stack:
        node = Node(await bootstrap(options, stack, SystemClock()))
        watchers = [
            partial(_stop_on_signal, node.context.exit),
            partial(release_free_memory_periodically, node.context.clock, node.context.blocking),
        ]
        if options.end_with_stdin:
            watchers.append(partial(_stop_on_stdin_eof, node.context.exit))
        try:
            await node.run(*watchers)
        except ExceptionGroup as errors:
            if (explained := await _explain_failure(node, errors)) is None:
                raise
            code, reason = explained
            log.error("the node cannot continue", reason=reason)
        else:
            code, reason = node.context.exit.code, node.context.exit.reason
            if code != EXIT_REFUSED:
                return code
    return _report(code, reason)


async def _explain_failure(node: Node, errors: ExceptionGroup[Exception]) -> tuple[int, str] | None:
    """Return the exit code and message for a failure with a known cause, or None for a defect."""
    if node.context.exit.code == EXIT_REFUSED:  # Other loops fail once the replica has stopped.
        return EXIT_REFUSED, node.context.exit.reason
    fault = await node.environment.storage.check()
    if fault is None:
        unreadable = _find_command_error(errors)
        return None if unreadable is None else (EXIT_REFUSED, _describe_unreadable_log(unreadable))
    if fault.kind is not kinds.LOG_LOST:
        return EXIT_REFUSED, str(fault)
    return await node.context.blocking(partial(rescue_state, node.context, fault))


def _find_command_error(error: BaseException | None) -> CommandError | None:
    match error:
        case None | CommandError():
            return error
        case BaseExceptionGroup(exceptions=members):
            return next(filter(None, map(_find_command_error, members)), None)
        case _:
            return _find_command_error(error.__cause__)


def _describe_unreadable_log(error: CommandError) -> str:
    return (
        f"the Raft log has an entry from a newer version ({str(error).rstrip('.')}). "
        "Upgrade ringrift on this machine."
    )


def _report(code: int, message: str) -> int:
    print_error(message)
    return code


async def _stop_on_signal(ending: ExitRequest) -> None:
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            ending.request(EXIT_STOPPED, f"stop requested ({signal.Signals(number).name})")


async def _stop_on_stdin_eof(ending: ExitRequest) -> None:
    """Stop the node when the sentinel exits and closes the node's stdin."""
    stdin = trio.lowlevel.FdStream(os.dup(0))
    async with stdin:
        while await stdin.receive_some(1024):
            pass
    ending.request(EXIT_STOPPED, "the sentinel exited")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
