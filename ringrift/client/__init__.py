"""HTTP clients for monitoring and operating a node.

`Client` is synchronous. `AsyncClient` has the same methods and runs under asyncio or trio. Both
accept three kinds of address:

    Client(node_socket_path(data))                # Unix socket: full access
    Client("http://127.0.0.1:8770")               # loopback: read-only
    Client(Remote("https://gpu-3:8775", data))    # peer port: access depends on the role

Request failures raise a subclass of `ClientError`, or `ClientError` itself, with a message suitable
for display.
"""

from ringrift.client.addresses import (
    MAX_PORT,
    MAX_SOCKET_PATH_BYTES,
    NODE_SCHEME,
    SOCKET_NAME,
    Address,
    Remote,
    node_socket_path,
    peer_url,
    tls_context,
)
from ringrift.client.asynchronous import AsyncClient
from ringrift.client.enrollment import request_join, request_renewal
from ringrift.client.errors import (
    AddressError,
    ClientError,
    CredentialsError,
    InvalidResponseError,
    NotRunningError,
    OutcomeUnknownError,
    RefusedError,
)
from ringrift.client.responses import (
    MAX_BODY_BYTES,
    MAX_EVENT_BYTES,
    MAX_FILE_BYTES,
    NOT_MODIFIED,
    EventParser,
)
from ringrift.client.synchronous import Client
from ringrift.client.transport import STREAM_IDLE_TIMEOUT_S

__all__ = [
    "MAX_BODY_BYTES",
    "MAX_EVENT_BYTES",
    "MAX_FILE_BYTES",
    "MAX_PORT",
    "MAX_SOCKET_PATH_BYTES",
    "NODE_SCHEME",
    "NOT_MODIFIED",
    "SOCKET_NAME",
    "STREAM_IDLE_TIMEOUT_S",
    "Address",
    "AddressError",
    "AsyncClient",
    "Client",
    "ClientError",
    "CredentialsError",
    "EventParser",
    "InvalidResponseError",
    "NotRunningError",
    "OutcomeUnknownError",
    "RefusedError",
    "Remote",
    "node_socket_path",
    "peer_url",
    "request_join",
    "request_renewal",
    "tls_context",
]
