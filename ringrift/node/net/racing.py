"""Try a peer's addresses in a staggered race, as in Happy Eyeballs (RFC 8305)."""

from collections.abc import Awaitable, Callable, Sequence

import trio

from ringrift.base.clock import Clock
from ringrift.node.membership.addresses import Address

STAGGER_S = 0.5
"""An address's head start. It covers the TCP and TLS handshakes between continents."""


async def race_addresses[T](
    addresses: Sequence[Address], attempt: Callable[[Address], Awaitable[T | None]], clock: Clock
) -> T | None:
    """Return the first result that is not None. Other results are closed if they are streams.

    Each attempt starts when the previous attempt has failed or has run for `STAGGER_S`.
    """
    results: list[T] = []

    async def run(address: Address, failed: trio.Event) -> None:
        result = await attempt(address)
        if result is None:
            failed.set()
        else:
            results.append(result)
            nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            for address in addresses:
                failed = trio.Event()
                nursery.start_soon(run, address, failed)
                with clock.move_on_after(STAGGER_S):
                    await failed.wait()
        return results.pop(0) if results else None
    finally:
        for unused in results:
            if isinstance(unused, trio.abc.AsyncResource):
                await trio.aclose_forcefully(unused)
