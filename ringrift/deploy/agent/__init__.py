"""The program that `ringrift fleet` runs on each host, over SSH.

Its source is sent with each connection and run by the host's `python3`, so it works before ringrift
is installed and when the installed release is broken. These modules may therefore use only the
standard library of Python 3.9, and each other.
"""

from typing import Final

MODULES: Final = (
    "system",
    "builds",
    "machine",
    "layout",
    "lease",
    "ownership",
    "software",
    "releases",
    "node",
    "processes",
    "systemd",
    "manual",
    "detached",
    "service",
    "checks",
    "probes",
    "switch",
    "erase",
    "server",
)
"""The modules to send. Each imports only those before it."""
