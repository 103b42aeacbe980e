"""A TCP proxy that simulates packet loss as retransmission delay.

    python -m benchmarks.lossy_proxy

Reads `{"loss": 0.05, "links": [[listen_port, target_port], ...]}` from stdin and runs until stdin
closes. Each segment of up to 1,448 bytes is delayed with probability `loss` by 200 ms, the minimum
retransmission timeout on Linux. The timeout doubles on repeated loss, and later segments wait
behind the delayed one. This is pessimistic, because real TCP often retransmits sooner.
"""

import json
import os
import random
import sys
from functools import partial

import trio

SEGMENT_BYTES = 1448
RETRANSMIT_S = 0.2
WINDOW_SEGMENTS = 4_096


def sample_delay(rng: random.Random, loss: float) -> float:
    """Return a random retransmission delay in seconds for one segment."""
    delay, timeout = 0.0, RETRANSMIT_S
    while rng.random() < loss:
        delay, timeout = delay + timeout, 2 * timeout
    return delay


async def forward(source: trio.SocketStream, sink: trio.SocketStream, loss: float) -> None:
    """Forward data in one direction until EOF."""
    rng = random.Random()
    send, receive = trio.open_memory_channel[tuple[float, bytes]](WINDOW_SEGMENTS)

    async def read() -> None:
        due = 0.0
        async with send:
            while data := await source.receive_some(65_536):
                now = trio.current_time()
                for offset in range(0, len(data), SEGMENT_BYTES):
                    due = max(due, now + sample_delay(rng, loss))
                    await send.send((due, data[offset : offset + SEGMENT_BYTES]))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        async for due, data in receive:
            await trio.sleep_until(due)
            await sink.send_all(data)


async def proxy_connection(target: int, loss: float, client: trio.SocketStream) -> None:
    """Proxy a connection until either side closes it."""
    try:
        upstream = await trio.open_tcp_stream("127.0.0.1", target)
        async with upstream, trio.open_nursery() as nursery:

            async def forward_then_close(
                source: trio.SocketStream, sink: trio.SocketStream
            ) -> None:
                await forward(source, sink, loss)
                nursery.cancel_scope.cancel()

            nursery.start_soon(forward_then_close, client, upstream)
            nursery.start_soon(forward_then_close, upstream, client)
    except* trio.BrokenResourceError, OSError:
        pass


async def main() -> None:
    async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
        data = await stdin.receive_some(1 << 20)
        config = json.loads(data)
        async with trio.open_nursery() as nursery:
            for port, target in config["links"]:
                handler = partial(proxy_connection, target, config["loss"])
                serve = partial(trio.serve_tcp, handler, port, host="127.0.0.1")
                await nursery.start(serve)
            print("ready", flush=True)
            while await stdin.receive_some(100):
                pass
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    sys.exit(trio.run(main))
