"""Find out whether a loopback connection comes from this account. Performs blocking I/O.

The socket's owner is not enough. Userspace Tailscale often runs in the node's account, and connects
to loopback for every machine in the tailnet. So the process that holds the socket is checked too.
"""

import os
import sys
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

import psutil

from ringrift.base.limits import PSUTIL_ERRORS

FORWARDERS = ("tailscaled",)
SSH_SERVERS = ("sshd", "dropbear")
"""They forward only for a user who has logged in to the account, and hide their descriptors."""
PROC = Path("/proc")

Endpoint = tuple[str, int]


def is_own_connection(client: Endpoint, server: Endpoint) -> bool:
    """Return whether a process of this account, other than a forwarder, holds the client's end."""
    if sys.platform != "linux":
        return search_processes(client, server)
    inode = _find_own_socket(client, server)
    return inode is not None and _is_held_by_user(f"socket:[{inode}]")


def search_processes(client: Endpoint, server: Endpoint) -> bool:
    """Decide without `/proc`. On Linux this would parse all connections once for each process."""
    wanted = (_normalize(client), _normalize(server))
    for process in psutil.process_iter():
        with suppress(*PSUTIL_ERRORS):
            if process.uids().effective != os.geteuid():
                continue
            for it in process.net_connections("tcp"):
                if it.laddr and it.raddr and (_normalize(it.laddr), _normalize(it.raddr)) == wanted:
                    return not process.name().startswith(FORWARDERS)
    return False


def _normalize(endpoint: Endpoint) -> tuple[IPv4Address | IPv6Address, int]:
    address = ip_address(endpoint[0])
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return mapped or address, endpoint[1]


def _parse_endpoint(text: str) -> tuple[IPv4Address | IPv6Address, int]:
    """Parse an address in `/proc/net/tcp`, which prints 32-bit words in the CPU's byte order."""
    host, _, port = text.partition(":")
    words = (int(host[at : at + 8], 16) for at in range(0, len(host), 8))
    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
    return _normalize((str(ip_address(packed)), int(port, 16)))


def _find_own_socket(client: Endpoint, server: Endpoint) -> str | None:
    """Return the inode of the client's socket, if it belongs to this account."""
    wanted = (_normalize(client), _normalize(server))
    port = f":{client[1]:04X} "
    for name in ("tcp", "tcp6"):
        with suppress(OSError), (PROC / "net" / name).open(encoding="ascii") as table:
            for fields in (line.split() for line in table if port in line):
                _, local, remote, _, _, _, _, uid, _, inode, *_ = fields
                is_own = int(uid) == os.geteuid() and inode != "0"  # A closed socket shows root.
                if is_own and (_parse_endpoint(local), _parse_endpoint(remote)) == wanted:
                    return inode
    return None


def _is_held_by_user(link: str) -> bool:
    hidden: list[int] = []
    for pid in reversed(psutil.pids()):  # A client is usually a recent process.
        try:
            if _has_descriptor(pid, link):
                return not _read_own_name(pid).startswith(FORWARDERS)
        except PermissionError:
            hidden.append(pid)
        except OSError:  # The process has exited.
            continue
    # The holder hides its descriptors, or is in another container.
    names = set(map(_read_own_name, hidden))
    has_tunnel = any(name.startswith(SSH_SERVERS) for name in names)
    return has_tunnel and not any(name.startswith(FORWARDERS) for name in names)


def _has_descriptor(pid: int, link: str) -> bool:
    for entry in (PROC / str(pid) / "fd").iterdir():
        with suppress(FileNotFoundError):
            if str(entry.readlink()) == link:
                return True
    return False


def _read_own_name(pid: int) -> str:
    """Return the name of a process of this account, or an empty string for any other."""
    with suppress(*PSUTIL_ERRORS):
        process = psutil.Process(pid)
        if process.uids().effective == os.geteuid():
            return process.name()
    return ""
