"""A worker process of the move server: `python -m ringrift.serve.worker LIMITS_JSON`.

It reads tasks from standard input, writes one reply for each, and exits when the input closes.
"""

import os
import signal
import sys
from contextlib import suppress

from ringrift.node.runtime.reporting import logging_to
from ringrift.serve.messages import Limits
from ringrift.serve.tasks import LENGTH_BYTES, TASK_DECODER, encode_frame
from ringrift.train.base.process import limit_cpu_usage, retain_freed_memory
from ringrift.wire.decoding import json_decoder


def main(limits: Limits) -> None:
    # A service manager signals every process, but the server first finishes its requests.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    replies = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # A library's output would corrupt a reply.
    limit_cpu_usage(threads=1, niceness=0)  # Search evaluates one position at a time.
    retain_freed_memory()

    from ringrift.serve.searcher import Searcher  # PyTorch reads its thread count on import.

    searcher = Searcher(limits)
    with logging_to(None, "info"), suppress(BrokenPipeError):
        while length := int.from_bytes(sys.stdin.buffer.read(LENGTH_BYTES)):
            if len(content := sys.stdin.buffer.read(length)) < length:
                break
            replies.write(encode_frame(searcher.run(TASK_DECODER.decode(content))))
            replies.flush()


if __name__ == "__main__":
    main(json_decoder(Limits).decode(sys.argv[1]))
    os._exit(0)  # The server is gone, so there is nothing to flush.
