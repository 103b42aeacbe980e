"""Try several addresses in a staggered race, so that a silent address delays a client little."""

import ssl
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Final

import httpx

from ringrift.wire.proxy import Proxy

STAGGER_S: Final = 1.0
"""An address's head start. It covers a whole HTTPS request between continents."""
PROBE_TIMEOUT_S: Final = 3.0


def race[A, T](addresses: Sequence[A], attempt: Callable[[A], T | None]) -> T | None:
    """Return the first result that is not None, or raise the first exception.

    Each attempt starts when another has failed, or `STAGGER_S` after the previous attempt. The
    losers run to their end in the background, so an attempt must close its own connection.
    """

    def run(address: A, future: Future[T | None]) -> None:
        try:
            future.set_result(attempt(address))
        except Exception as error:  # noqa: BLE001 - raised again by `result`
            future.set_exception(error)

    waiting = list(addresses)
    running = set[Future[T | None]]()
    while waiting or running:
        if waiting:
            future = Future[T | None]()
            running.add(future)
            # A daemon thread, so that the program's exit does not wait for the losers.
            threading.Thread(target=run, args=(waiting.pop(0), future), daemon=True).start()
        done, running = wait(running, STAGGER_S if waiting else None, FIRST_COMPLETED)
        for future in done:
            if (result := future.result()) is not None:
                return result
    return None


def find_reachable(
    urls: Sequence[str],
    context: ssl.SSLContext,
    proxy: Proxy | None,
    errors: dict[str, Exception],
) -> str | None:
    """Return the first peer port that sends any response, and record the failures in `errors`."""
    from ringrift.wire.transports import Transport  # Deferred, because it imports trio.

    def probe(url: str) -> str | None:
        try:
            with httpx.Client(transport=Transport(context, proxy), trust_env=False) as http:
                http.head(f"{url}/live", timeout=PROBE_TIMEOUT_S)
        except httpx.TransportError as error:
            errors[url] = error
            return None
        return url

    return race(urls, probe)
