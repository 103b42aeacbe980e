"""Reach a node from a command or a program: locate it, renew the certificate and fail over."""

from collections.abc import Callable

Warn = Callable[[str], None]
"""Receives a message for the user about something that did not keep the request from working."""
