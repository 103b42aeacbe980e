"""Measure the CPU cost of streaming the Raft log to many observers.

    python -m benchmarks.log_streaming [--observers 50] [--rate 50] [--seconds 20] [--tls]

A single voter commits `--rate` commands per second, first without observers and then with them. The
difference in its CPU usage is reported as a fraction of one core. Observers run in a separate
process and connect over loopback. With `--memory`, they are in-process streams that parse only
frame lengths.
"""

import argparse
import datetime as dt
import multiprocessing
import random
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

from ringrift.node.net.link import Link, LinkError, encode_frame
from ringrift.node.net.log_stream import LogStream, LogSubscription
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import NullTransport, Voter
from ringrift.node.runtime.clock import SystemClock, ThreadRunner
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.state import commands as c
from ringrift.node.state import formats
from ringrift.node.state.members import Abilities, Boot
from ringrift.wire import certificates
from ringrift.wire import peer as p

CLUSTER_ID = "ab" * 16
CLUSTER_ID_BYTES = bytes.fromhex(CLUSTER_ID)
TIMING = TIMINGS["lan"]
CLOCK = SystemClock()
BOOT = Boot(
    boot=1,
    nonce="0" * 32,
    version="1",
    supports=formats.NEWEST,
    abilities=Abilities(kinds=("selfplay",), slots=1, cores=1, memory_bytes=0),
)


class AckingStream(trio.abc.Stream):
    """A fake observer stream that counts and acknowledges frames."""

    def __init__(self, name: str) -> None:
        self._replies = [
            encode_frame(CLUSTER_ID_BYTES, p.Hello(name, 1, "0", 1)),
            encode_frame(CLUSTER_ID_BYTES, p.Subscribe(0)),
        ]
        self._frames_received = -1
        self._buffer = b""
        self._reply_ready = trio.Event()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await trio.lowlevel.checkpoint()
        data, offset = self._buffer + bytes(data), 0
        while offset + 4 <= len(data):
            end = offset + 4 + int.from_bytes(data[offset : offset + 4], "big")
            if end > len(data):
                break
            offset = end
            self._frames_received += 1
            if self._frames_received % (p.MAX_UNACKED_MESSAGES // 2) == 0 and self._frames_received:
                self._replies.append(
                    encode_frame(CLUSTER_ID_BYTES, p.LogAck(self._frames_received))
                )
                self._reply_ready.set()
        self._buffer = data[offset:]

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        while not self._replies:
            await self._reply_ready.wait()
            self._reply_ready = trio.Event()
        await trio.lowlevel.checkpoint()
        return self._replies.pop(0)

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        await trio.lowlevel.checkpoint()


async def serve_observer(log_stream: LogStream, stream: trio.abc.Stream, name: str) -> None:
    """Stream the log to one observer until it disconnects."""
    link = Link(stream, CLUSTER_ID_BYTES, name, CLOCK, dialled=False)

    def receive(message: p.PeerMessage) -> None:
        if isinstance(message, p.Subscribe):
            log_stream.subscribe(link, message)
        elif isinstance(message, p.LogAck):
            log_stream.acknowledge(link, message)

    try:
        await link.handshake(p.Hello("voter", 1, "0", 1))
        await link.run(receive)
    except LinkError:
        pass
    finally:
        log_stream.on_disconnected(name)
        with trio.CancelScope(shield=True):
            await link.close_stream()


def create_tls_contexts() -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return TLS contexts for the voter and the observers."""
    now = dt.datetime.now(dt.UTC)
    root = certificates.create_root(now)
    key, signer = certificates.generate_key(), certificates.create_signer(root, "voter", now)
    chain = certificates.encode_certificates(
        certificates.issue_certificate(signer, "n", key.public_key(), now), signer.certificate
    )
    server, client = (
        certificates.create_tls_context(
            server=side, root=root.certificate, chain=chain, key=certificates.encode_key(key)
        )
        for side in (True, False)
    )
    return server, client


def run_observers(port: int, observers: int, context: ssl.SSLContext | None) -> None:
    """Run all observers. This is the entry point of the observer process."""

    async def run_observer(number: int) -> None:
        plain = await trio.open_tcp_stream("127.0.0.1", port)
        stream = plain if context is None else trio.SSLStream(plain, context)
        name = f"f{number}"
        await plain.send_all(number.to_bytes(2, "big"))
        await plain.receive_some(1)  # wait for the baseline measurement to finish
        link = Link(stream, CLUSTER_ID_BYTES, "voter", CLOCK, dialled=True)
        observer = Observer(CLUSTER_ID, CLOCK, TIMING.leader_timeout)
        subscription = LogSubscription(observer, lambda: [link], CLOCK, TIMING)

        def receive(message: p.PeerMessage) -> None:
            if isinstance(message, p.LogBatch | p.LogSnapshotChunk):
                subscription.receive(link, message)

        await link.handshake(p.Hello(name, 1, "0", 1))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(subscription.run)
            with suppress(LinkError):
                await link.run(receive)
            nursery.cancel_scope.cancel()

    async def run_all() -> None:
        async with trio.open_nursery() as nursery:
            for number in range(observers):
                nursery.start_soon(run_observer, number)

    trio.run(run_all)


@asynccontextmanager
async def start_voter() -> AsyncIterator[tuple[Voter, Proposer]]:
    with tempfile.TemporaryDirectory(prefix="feed-") as directory:
        replica = await Voter.open(
            RealDisk(Path(directory)),
            CLOCK,
            ThreadRunner(1),
            random.Random(1),
            NullTransport(),
            TIMING,
            node_id="n",
            cluster_id=CLUSTER_ID,
            initial_voters=("n",),
        )
        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            proposer = Proposer(replica, CLOCK, "n", 1)
            await proposer.propose(c.JoinMember(node="n", name="n", boot_record=BOOT))
            yield replica, proposer
            nursery.cancel_scope.cancel()


async def measure_cpu_usage(proposer: Proposer, rate: float, seconds: float) -> float:
    """Commit `rate` commands per second and return CPU usage as a fraction of one core."""
    started, cpu = time.perf_counter(), time.process_time()
    async with trio.open_nursery() as nursery:
        for number in range(int(rate * seconds)):
            await trio.sleep(max(0.0, started + number / rate - time.perf_counter()))
            nursery.start_soon(proposer.propose, c.RestartNode(node="n", by="n"))
    return (time.process_time() - cpu) / (time.perf_counter() - started)


async def measure(
    options: argparse.Namespace, listener: socket.socket, server: ssl.SSLContext | None
) -> None:
    async def serve(plain: trio.SocketStream) -> None:
        number = int.from_bytes(await plain.receive_some(2), "big")
        await plain.send_all(b"!")
        stream = plain if server is None else trio.SSLStream(plain, server, server_side=True)
        await serve_observer(log_stream, stream, f"f{number}")

    async with start_voter() as (replica, proposer), trio.open_nursery() as nursery:
        baseline = await measure_cpu_usage(proposer, options.rate, options.seconds)
        log_stream = LogStream(replica, CLUSTER_ID_BYTES, CLOCK, TIMING)
        nursery.start_soon(log_stream.run)
        if options.memory:
            for number in range(options.observers):
                nursery.start_soon(
                    serve_observer, log_stream, AckingStream(f"f{number}"), f"f{number}"
                )
        else:
            listening = trio.SocketListener(trio.socket.from_stdlib_socket(listener))
            nursery.start_soon(trio.serve_listeners, serve, [listening])
        while len(log_stream.observers) < options.observers:
            await trio.sleep(0.1)
        await trio.sleep(2)
        streaming = await measure_cpu_usage(proposer, options.rate, options.seconds)
        lag = max(replica.applied_index - index for index in log_stream.observers.values())
        print(
            f"{options.observers} observers, {options.rate} entries/s: "
            f"{streaming - baseline:.3f} cores "
            f"for streaming, {baseline:.3f} for committing; maximum final lag {lag} entries"
        )
        nursery.cancel_scope.cancel()


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--observers", type=int, default=50)
    parser.add_argument("--rate", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--tls", action="store_true")
    parser.add_argument("--memory", action="store_true")
    options = parser.parse_args()
    server, client = create_tls_contexts() if options.tls else (None, None)
    with socket.create_server(("127.0.0.1", 0), backlog=options.observers) as listener:
        port = listener.getsockname()[1]
        fork = multiprocessing.get_context("fork")
        reader = fork.Process(target=run_observers, args=(port, options.observers, client))
        if not options.memory:
            reader.start()
        try:
            trio.run(measure, options, listener, server)
        finally:
            if not options.memory:
                reader.kill()
    return 0


if __name__ == "__main__":
    sys.exit(main())
