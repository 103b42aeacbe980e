"""A join token's secret goes only to a server that has proved that it may admit members."""

import datetime as dt
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from ringrift.client import NotRunningError, request_join
from ringrift.client.renewal import replace_if_expired
from ringrift.node.net import credentials as own
from ringrift.wire import certificates
from ringrift.wire.join import JoinRequest, Place, Token

SECRET = bytes(range(32))


def issue(voter: own.Credentials, node: str, now: dt.datetime) -> own.Credentials:
    key = certificates.generate_key()
    certificate = certificates.issue_certificate(voter.signer, node, key.public_key(), now)
    return own.Credentials(voter.root, key, [certificate, voter.signer.certificate])


@contextmanager
def listen_as(credentials: own.Credentials):
    """Yield a port that has these credentials, and the bodies that it receives."""
    received: list[bytes] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(self.rfile.read(int(self.headers["content-length"])))
            self.send_error(503)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        context = credentials.create_tls_contexts().server
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_port, received
        finally:
            server.shutdown()


@pytest.mark.parametrize("route", ["join", "reissue"])
@pytest.mark.parametrize("is_signer", [True, False])
def test_secret_is_sent_only_to_a_signer(tmp_path, route: str, is_signer: bool) -> None:
    now = dt.datetime.now(dt.UTC)
    long_ago = now - dt.timedelta(days=40)
    voter, _ = own.create_cluster_credentials("voter", long_ago)
    own.write(tmp_path / "tls", issue(voter, "expired", long_ago))
    with listen_as(issue(voter, "voter" if is_signer else "worker", now)) as (port, received):
        root = certificates.encode_certificates(voter.root).decode()
        places = (Place("127.0.0.1", port),)
        token = Token(incarnation="c" * 32, root=root, secret=SECRET, places=places)
        with pytest.raises(NotRunningError):
            if route == "join":
                request_join(token, JoinRequest(secret=SECRET.hex(), name="new", request=""))
            else:
                replace_if_expired(tmp_path, token, None)
    assert (SECRET.hex().encode() in b"".join(received)) == is_signer
