"""A stand-in for Docker's DNS server: `python -m tests.support.integration.dns_stub DIRECTORY`.

Each file in the directory is named after a host, and holds its IPv4 address.
"""

import socket
import struct
import sys
from pathlib import Path

ADDRESS = ("127.0.0.11", 53)
_HEADER_BYTES = 12
_RESPONSE, _UNKNOWN_NAME = 0x8180, 3


def answer(query: bytes, directory: Path) -> bytes:
    question = query[_HEADER_BYTES:]
    name = question[1 : 1 + question[0]].decode()
    try:
        address = socket.inet_aton((directory / name).read_text())
    except OSError:
        return query[:2] + struct.pack("!5H", _RESPONSE | _UNKNOWN_NAME, 1, 0, 0, 0) + question
    record = struct.pack("!3HIH", 0xC000 | _HEADER_BYTES, 1, 1, 600, len(address)) + address
    return query[:2] + struct.pack("!5H", _RESPONSE, 1, 1, 0, 0) + question + record


def main() -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(ADDRESS)
        while True:
            query, client = server.recvfrom(512)
            server.sendto(answer(query, Path(sys.argv[1])), client)


if __name__ == "__main__":
    main()
