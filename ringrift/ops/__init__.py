"""The workflows behind the commands, as functions that any program can call.

An operation never prints or exits. It returns its result, raises `UserError`, and sends messages
to a `Reporter`.
"""

from typing import Protocol


class Reporter(Protocol):
    """The callbacks through which an operation reaches its user."""

    def info(self, message: str, /) -> None:
        """Report a result, or a step that belongs to the result."""

    def note(self, message: str, /) -> None:
        """Report something that is not part of the result, such as a wait or a rejected file."""

    def warn(self, message: str, /) -> None:
        """Report a problem that does not stop the operation."""

    def progress(self, message: str, /) -> None:
        """Report how far the operation is. This is called often, and messages may be dropped."""

    def ask(self, question: str, /) -> str:
        """Return the user's answer, or an empty string if there is none."""
        ...
