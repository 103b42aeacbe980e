"""Runs one boot of a node, from its arguments to its exit code: ``python -m ringrift.node``.

This is the bare node, without the sentinel that would restart it.
"""

import errno
import gc
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial

import structlog
import trio

from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, bootstrap
from ringrift.node.lifecycle.environment.rescue import rescue_state
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.options import Options, parse_node_options
from ringrift.node.lifecycle.restarts import EXIT_FAILED, EXIT_REFUSED, EXIT_STOPPED
from ringrift.node.node import Node
from ringrift.node.runtime.clock import EventLoopClock, SystemClock
from ringrift.node.runtime.disk import DiskFullError
from ringrift.node.runtime.preflight import describe_os_error, require_usable
from ringrift.node.runtime.reporting import print_error
from ringrift.node.runtime.variables import variable_warnings
from ringrift.node.state.commands import CommandError

TRANSIENT_ERRORS = (errno.EAGAIN, errno.ENOMEM, errno.ENFILE, errno.ESTALE, errno.ETIMEDOUT)

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")


def main(arguments: Sequence[str]) -> int:
    """Run a node; a reason why it cannot run is one sentence on stderr and exit code 2."""
    # What was imported stays as long as the process: 75,000 objects that every full collection of
    # garbage would go through, for 40 ms in which the event loop is blocked.
    gc.collect()
    gc.freeze()
    try:
        options = parse_node_options(arguments)
        if not options.end_with_stdin:  # Otherwise the sentinel has already warned.
            for warning in variable_warnings(os.environ):
                sys.stderr.write(f"Warning: {warning}\n")
        require_usable(options.paths)
        return trio.run(run, options, clock=EventLoopClock())
    except STARTUP_ERRORS as error:
        return _report(EXIT_REFUSED, str(error))
    except CommandError as error:
        return _report(EXIT_REFUSED, _unreadable_log(error))
    except OSError as error:
        if isinstance(error, DiskFullError) or error.errno in (errno.ENOSPC, errno.EDQUOT):
            return _report(EXIT_FAILED, "the disk is full; make room in the data directory's disk")
        code = EXIT_FAILED if error.errno in TRANSIENT_ERRORS else EXIT_REFUSED
        return _report(code, describe_os_error(error))


async def run(options: Options) -> int:
    """Run a node until it is asked to stop; returns the exit code. Raises as `bootstrap` does."""
    with ExitStack() as stack:
        node = Node(await bootstrap(options, stack, SystemClock()))
        beside = [partial(_end_on_signals, node.exit)]
        if options.end_with_stdin:
            beside.append(partial(_end_with_stdin, node.exit))
        try:
            await node.run(*beside)
        except ExceptionGroup as errors:
            if (explained := await _explain_failure(node, errors)) is None:
                raise
            code, reason = explained
            log.error("the node cannot continue", reason=reason)
        else:
            code, reason = node.exit.code, node.exit.reason
            if code != EXIT_REFUSED:
                return code
    return _report(code, reason)


async def _explain_failure(node: Node, errors: ExceptionGroup[Exception]) -> tuple[int, str] | None:
    """Return the exit code and message for a failure with a known cause, or None for a defect."""
    if node.exit.code == EXIT_REFUSED:  # Other loops fail once the replica has stopped.
        return EXIT_REFUSED, node.exit.reason
    fault = await node.environment.storage.check()
    if fault is None:
        unreadable = _find_command_error(errors)
        return None if unreadable is None else (EXIT_REFUSED, _unreadable_log(unreadable))
    if fault.code != "log_lost":
        return EXIT_REFUSED, str(fault)
    return await node.base.blocking(partial(rescue_state, node.base, fault))


def _find_command_error(error: BaseException | None) -> CommandError | None:
    match error:
        case None | CommandError():
            return error
        case BaseExceptionGroup(exceptions=members):
            return next(filter(None, map(_find_command_error, members)), None)
        case _:
            return _find_command_error(error.__cause__)


def _unreadable_log(error: CommandError) -> str:
    return (
        f"the Raft log has an entry from a newer version ({str(error).rstrip('.')}). "
        "Upgrade ringrift on this machine."
    )


def _report(code: int, message: str) -> int:
    print_error(message)
    return code


async def _end_on_signals(ending: ExitRequest) -> None:
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            ending.request(
                EXIT_STOPPED, f"the node was asked to stop ({signal.Signals(number).name})"
            )


async def _end_with_stdin(ending: ExitRequest) -> None:
    """End when the sentinel does: it holds the other end of our stdin."""
    stdin = trio.lowlevel.FdStream(os.dup(0))
    async with stdin:
        while await stdin.receive_some(1024):
            pass
    ending.request(EXIT_STOPPED, "its sentinel is gone")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
