"""What the local Tailscale client reports about a machine. Performs no I/O."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TailnetMachine:
    """One machine in the tailnet.

    Attributes:
        online: Whether it is connected to Tailscale's coordination server.
        expired: Whether its node key has expired.
        key_expires_at: When its node key expires, in Unix seconds, or None if it never does.
        is_direct: Whether traffic to it avoids Tailscale's relays, or None without recent traffic.
    """

    online: bool
    expired: bool = False
    key_expires_at: float | None = None
    is_direct: bool | None = None
