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


def describe_key_renewal(name: str) -> str:
    """Return the fix for a machine's expiring key."""
    return (
        f"Disable key expiry for {name} in the Tailscale admin console, or run `sudo tailscale up "
        "--force-reauth` on it. That command drops the connection, so do not use SSH over Tailscale"
    )
