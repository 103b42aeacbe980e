"""A fake node that serves fixed data on a Unix socket and records submitted actions."""

import socketserver
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import msgspec

from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.details import AccessView
from ringrift.wire.views import ErrorView, EventsView
from tests.support import dashboard


class FakeNode(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    """Serves the dashboard fixtures. `raw` maps a path to a `(status, body)` override."""

    daemon_threads = True

    def __init__(self, path: Path) -> None:
        super().__init__(str(path), _Handler)
        self.raw: dict[str, tuple[int, bytes]] = {}
        self.actions: list[ActionRequest] = []
        self.status = dashboard.STATUS

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError):  # Requests can be cancelled.
            super().handle_error(request, client_address)

    def respond(self, method: str, target: str, body: bytes) -> tuple[int, Any]:
        url = urlsplit(target)
        query = parse_qs(url.query)
        match method, url.path:
            case "GET", "/status":
                return 200, self.status
            case "GET", "/access":
                return 200, AccessView(role="operator", actions=True, logs=True)
            case "GET", "/models":
                return 200, dashboard.MODELS
            case "GET", "/day":
                return 200, dashboard.DAY
            case "GET", "/settings":
                return 200, dashboard.SETTINGS
            case "GET", "/events/recent":
                limit = int(query.get("limit", ["100"])[0])
                if "after" in query:  # Like a real node, page forward from `after`.
                    after = int(query["after"][0])
                    found = tuple(e for e in dashboard.EVENTS if e.seq > after)[:limit]
                else:
                    found = dashboard.EVENTS[-limit:]
                return 200, EventsView(events=found)
            case "POST", "/actions":
                request = msgspec.json.decode(body, type=ActionRequest)
                self.actions.append(request)
                return 200, ActionReply(index=1874, text="done as asked")
            case _:
                return 404, ErrorView(error=f"{method} {url.path} does not exist.")


class _Handler(BaseHTTPRequestHandler):
    server: FakeNode

    def address_string(self) -> str:
        return "unix"

    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        if self.path == "/events":
            self._stream()
        else:
            self._reply(b"")

    def do_POST(self) -> None:
        self._reply(self.rfile.read(int(self.headers["content-length"])))

    def _reply(self, body: bytes) -> None:
        path = self.path if self.path in self.server.raw else urlsplit(self.path).path
        if path in self.server.raw:
            status, content = self.server.raw[path]
        else:
            status, view = self.server.respond(self.command, self.path, body)
            content = msgspec.json.encode(view)
        self.send_response(status)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def _stream(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        self.wfile.write(b": hello\n\n")
        for event in dashboard.EVENTS[-3:]:
            self.wfile.write(b"data: " + msgspec.json.encode(event) + b"\n\n")


@contextmanager
def fake_node(path: Path) -> Iterator[FakeNode]:
    """Run a fake node on `path` for the duration of the context."""
    with FakeNode(path) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
