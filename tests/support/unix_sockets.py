"""Close the socket that httpcore abandons when it cannot connect to a node.

The garbage collector would close it with a `ResourceWarning`, which fails whichever test is
running. Probing the socket first is not enough, because the node can stop after the probe.
"""

import socket

import httpcore

_connect = httpcore.SyncBackend.connect_unix_socket


def _connect_or_close(*args, **kwargs) -> httpcore.NetworkStream:
    try:
        return _connect(*args, **kwargs)
    except (httpcore.ConnectError, httpcore.ConnectTimeout) as error:
        for value in error.__traceback__.tb_next.tb_frame.f_locals.values():
            if isinstance(value, socket.socket):
                value.close()
        raise


def close_failed_connections() -> None:
    httpcore.SyncBackend.connect_unix_socket = _connect_or_close
