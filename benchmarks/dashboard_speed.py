"""Measure the dashboard in a pseudo-terminal against a synthetic cluster.

    python -m benchmarks.dashboard_speed [--nodes 200] [--items 5000] [--size 200x60]

It reports the time from process start to the first cluster data, the time from a key press to the
end of the resulting output, and the CPU use while idle. The peer is a minimal Textual application
with a `DataTable` of the same number of rows.
"""

import argparse
import fcntl
import os
import pty
import re
import select
import socketserver
import statistics
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import msgspec
import psutil

from ringrift.wire.details import WorkListView
from ringrift.wire.games import GamesView
from ringrift.wire.views import EventsView
from tests.support.tui.synthetic_cluster import SyntheticCluster

QUIET_S = 0.06
"""The pause between key presses."""
FRAME_END = re.compile(rb"\x1b\[(\d+;\d+H|\?2026l)$")
KEYS = {
    "overview": "1jjjk\tjjjk\t\t",
    "nodes": "2jjjjjksssssGgSS",
    "work": "3jjjjjksssjjGgSSssssss",
    "learning": "4jjkk\tjk\t",
    "models": "5jjjjkGg",
    "health": "6\t\t",
    "events": "7jjkkvjkv",
    "settings": "9jk",
}
"""Every key must change the screen. Otherwise, the next periodic refresh is timed instead."""
PEER = """
import sys
from textual.app import App
from textual.widgets import DataTable

class Peer(App):
    BINDINGS = [("j", "down"), ("s", "sort")]
    reverse = False

    def compose(self):
        yield DataTable(cursor_type="row")

    def on_mount(self):
        table = self.query_one(DataTable)
        self.columns = table.add_columns(*"ABCDEFG")
        table.add_rows([[f"cell-{row}-{n}" for n in range(7)] for row in range(int(sys.argv[1]))])

    def action_down(self):
        self.query_one(DataTable).action_cursor_down()

    def action_sort(self):
        self.reverse = not self.reverse
        self.query_one(DataTable).sort(self.columns[0], reverse=self.reverse)

Peer().run()
"""


class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    """Serves a synthetic cluster on a node's Unix socket."""

    daemon_threads = True

    def __init__(self, path: Path, cluster: SyntheticCluster) -> None:
        super().__init__(str(path), Handler)
        self.cluster = cluster
        self.stopped = threading.Event()
        self._cache: dict[str, bytes] = {}

    def encode(self, target: str) -> bytes:
        """Return a response body. Constant responses are cached, as on a real node."""
        if target in self._cache:
            return self._cache[target]
        body = msgspec.json.encode(self._build(target))
        if target.startswith(("/day", "/hour", "/models", "/events", "/logs")):
            self._cache[target] = body
        return body

    def _build(self, target: str) -> object:
        url, cluster = urlsplit(target), self.cluster
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        match url.path.split("/")[1:]:
            case ["status"]:
                cluster.tick()
                return cluster.status()
            case ["work"]:
                return WorkListView(at=cluster.now, items=cluster.work())
            case ["work", item]:
                return cluster.work_item(int(item))
            case ["nodes", node]:
                return cluster.node(node)
            case ["games"]:
                return GamesView(games=cluster.games())
            case ["games", game]:
                return cluster.game(game)
            case ["logs"]:
                job = int(query["job"]) if "job" in query else None
                return cluster.logs(
                    query.get("node"), job=job, limit=1000, after=query.get("after")
                )
            case ["events", "recent"]:
                names = query["names"].split(",") if "names" in query else ()
                found = cluster.recent_events(
                    int(query["limit"]), None, query.get("match", ""), names
                )
                return EventsView(events=found)
            case [name]:
                return getattr(cluster, name)()
        raise ValueError(f"Unexpected request for {target}")

    def handle_error(self, request: object, client_address: object) -> None:
        if not isinstance(sys.exception(), ConnectionError):  # Requests can be cancelled.
            super().handle_error(request, client_address)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        is_unchanged = self.path.startswith("/models") and self.headers.get("if-none-match") == "1"
        self.send_response(304 if is_unchanged else 200)
        if self.path == "/events":
            self.end_headers()
            self.server.stopped.wait()
            return
        body = b"" if is_unchanged else self.server.encode(self.path)
        self.send_header("etag", "1")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def serve(cluster: SyntheticCluster) -> Iterator[Path]:
    """Serve a cluster, and yield the data directory that `ringrift tui` attaches to."""
    with (
        tempfile.TemporaryDirectory(prefix="rr-") as data,
        Server(Path(data, "node.sock"), cluster) as server,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for target in ("/day", "/hour", "/models"):
            server.encode(target)
        try:
            yield Path(data)
        finally:
            server.stopped.set()
            server.shutdown()


class Terminal:
    """A process in a pseudo-terminal."""

    def __init__(self, command: Sequence[str], columns: int, lines: int) -> None:
        self._master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
        env = os.environ | {"TERM": "xterm-256color", "COLORTERM": "truecolor"}
        for name in ("PYTHONDONTWRITEBYTECODE", "LINES", "COLUMNS", "NO_COLOR"):
            env.pop(name, None)
        self._started = time.perf_counter()
        self.process = subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env=env)
        os.close(slave)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master)

    def wait_for(self, text: bytes) -> float:
        """Return the seconds from the start of the process until it printed `text`."""
        output = b""
        while text not in output:
            output += os.read(self._master, 1 << 16)
        return time.perf_counter() - self._started

    def drain(self, seconds: float) -> None:
        deadline = time.perf_counter() + seconds
        while (remaining := deadline - time.perf_counter()) > 0:
            if select.select([self._master], [], [], remaining)[0]:
                os.read(self._master, 1 << 16)

    def press(self, key: str) -> float | None:
        """Return the seconds from a key press to the end of the first frame that follows it.

        Returns None if nothing changed. Each frame ends by restoring the cursor position.
        """
        self.drain(QUIET_S)
        started, output = time.perf_counter(), b""
        os.write(self._master, key.encode())
        while select.select([self._master], [], [], 0.5)[0]:
            output += os.read(self._master, 1 << 16)
            if FRAME_END.search(output[-32:]):
                return time.perf_counter() - started
        assert not output, f"unexpected end of frame after {key!r}: {output[-80:]!r}"
        return None

    def measure_cpu_percent(self, seconds: float) -> float:
        process = psutil.Process(self.process.pid)
        before = sum(process.cpu_times()[:2])
        self.drain(seconds)
        return 100 * (sum(process.cpu_times()[:2]) - before) / seconds


def measure_start(command: Sequence[str], size: tuple[int, int], text: bytes) -> float:
    times: list[float] = []
    for _ in range(6):
        terminal = Terminal(command, *size)
        times.append(terminal.wait_for(text))
        terminal.close()
    return statistics.median(times[1:])  # The first start writes the bytecode cache.


def measure_keys(terminal: Terminal, keys: str) -> list[float]:
    return [1000 * seconds for key in keys if (seconds := terminal.press(key)) is not None]


def format_latencies(times_ms: Sequence[float]) -> str:
    p95 = statistics.quantiles(times_ms, n=20, method="inclusive")[-1]
    return f"median {statistics.median(times_ms):.0f} ms, p95 {p95:.0f} ms ({len(times_ms)} keys)"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=200)
    parser.add_argument("--items", type=int, default=5000)
    parser.add_argument("--size", default="200x60")
    parser.add_argument("--idle-seconds", type=float, default=40)
    options = parser.parse_args()
    columns, lines = map(int, options.size.split("x"))
    size = columns, lines

    peer_command = [sys.executable, "-c", PEER, str(options.items)]
    peer_start_s = measure_start(peer_command, size, b"cell-9-6")
    peer = Terminal(peer_command, *size)
    peer.wait_for(b"cell-9-6")
    peer.drain(1)
    peer_keys = measure_keys(peer, "jjjjs" * 10)
    peer.close()

    with serve(SyntheticCluster(options.nodes, options.items, generations=100)) as data:
        command = [str(Path(sys.executable).with_name("ringrift")), "tui", "--data", str(data)]
        start_s = measure_start(command, size, b"hexagonal_4p")
        print(f"first data: {start_s:.2f} s ({start_s / peer_start_s:.2f} of the peer's)")
        terminal = Terminal(command, *size)
        with suppress(KeyboardInterrupt):
            terminal.wait_for(b"hexagonal_4p")
            terminal.drain(1)
            terminal.press("9")
            by_screen: dict[str, list[float]] = {screen: [] for screen in KEYS}
            for screen, keys in list(KEYS.items()) * 4:
                by_screen[screen] += measure_keys(terminal, keys)
            for screen, times_ms in by_screen.items():
                print(f"  {screen}: {format_latencies(times_ms)}")
            all_keys = [ms for times_ms in by_screen.values() for ms in times_ms]
            print(f"key to redraw: {format_latencies(all_keys)}")
            print(f"  peer: {format_latencies(peer_keys)}")
            for screen in ("overview", "nodes", "work"):
                terminal.press(KEYS[screen][0])
                active = terminal.measure_cpu_percent(15)
                idle = terminal.measure_cpu_percent(options.idle_seconds)
                print(f"CPU on {screen}: {idle:.1f} % idle, {active:.1f} % for 15 s after a key")
        terminal.close()


if __name__ == "__main__":
    main()
