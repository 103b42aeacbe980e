"""A worker process of the move server: `python -m ringrift.serve.worker LIMITS_JSON`.

It reads tasks from standard input, writes one reply for each, and exits when the input closes.
"""

import os
import signal
import sys
from contextlib import suppress

from ringrift.serve.messages import Limits
from ringrift.serve.tasks import INTERRUPT_SIGNAL, LENGTH_BYTES, TASK_DECODER, Task, encode_frame
from ringrift.settings.logs.setup import logging_to
from ringrift.train.base.process import limit_cpu_usage, release_freed_memory
from ringrift.wire.decoding import json_decoder


def main(limits: Limits) -> None:
    # A service manager signals every process, but the server first finishes its requests.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    replies = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # A library's output would corrupt a reply.
    limit_cpu_usage(threads=1, niceness=0)  # Search evaluates one position at a time.
    release_freed_memory()

    from ringrift.serve.searcher import Searcher  # PyTorch reads its thread count on import.

    searcher = Searcher(limits)
    signal.signal(INTERRUPT_SIGNAL, lambda _number, _frame: searcher.interrupt_evaluation())
    with logging_to(None, "info"), suppress(BrokenPipeError):
        while (task := _read_task()) is not None:
            replies.write(encode_frame(searcher.run(task)))
            replies.flush()
            del task  # Otherwise its body stays in memory while the next one is read.


def _read_task() -> Task | None:
    """Return the next task, or None once the server has closed the input."""
    length = int.from_bytes(sys.stdin.buffer.read(LENGTH_BYTES))
    content = sys.stdin.buffer.read(length)
    return TASK_DECODER.decode(content) if length and len(content) == length else None


if __name__ == "__main__":
    main(json_decoder(Limits).decode(sys.argv[1]))
    os._exit(0)  # The server is gone, so there is nothing to flush.
