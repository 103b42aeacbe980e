"""Report readiness and liveness to systemd with the sd_notify(3) protocol."""

import os
import socket
import threading
from collections.abc import Generator, Mapping
from contextlib import contextmanager

from ringrift.settings.logs.setup import print_warning

VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")
"""The variables for a service's main process, which the node and its jobs must not inherit."""
MAX_PING_INTERVAL_S = 10.0


class Notifier:
    """A sender of notifications that does nothing unless a service manager asked for them.

    Attributes:
        ping_interval_s: How often to call `ping`.
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._has_warned = False
        self.ping_interval_s = MAX_PING_INTERVAL_S
        timeout_us = environment.get("WATCHDOG_USEC", "")
        if timeout_us.isdecimal() and int(timeout_us) > 0:
            self.ping_interval_s = min(int(timeout_us) / 3e6, MAX_PING_INTERVAL_S)

    def report_ready(self) -> None:
        """Finish the service's startup, which also starts its watchdog."""
        self._send("READY=1")

    def report_status(self, text: str) -> None:
        """Set the line that `systemctl status` shows."""
        self._send(f"STATUS={' '.join(text.split())}")

    def report_stopping(self, timeout_s: float) -> None:
        """Announce a shutdown that may take `timeout_s`, even if the unit allows less."""
        self._send(f"STOPPING=1\nEXTEND_TIMEOUT_USEC={round(timeout_s * 1e6)}")

    def ping(self) -> None:
        """Reset the watchdog timer."""
        self._send("WATCHDOG=1")

    def _send(self, message: str) -> None:
        if not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto(message.encode(errors="replace"), self._address)
        except OSError as error:
            if not self._has_warned:
                print_warning(f"Cannot notify the service manager through NOTIFY_SOCKET: {error}.")
            self._has_warned = True


@contextmanager
def keep_service_alive(status: str) -> Generator[None]:
    """Prevent the start timeout and the watchdog from ending a wait of unknown length.

    The service is reported ready only after one ping interval, so an immediate error still fails
    `systemctl start`.
    """
    notifier, finished = Notifier(os.environ), threading.Event()

    def ping() -> None:
        while not finished.wait(notifier.ping_interval_s):
            notifier.report_ready()
            notifier.ping()

    notifier.report_status(status)
    thread = threading.Thread(target=ping, daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()
