"""Unwrap the exception groups that nurseries raise.

Do not raise inside `except*` for this. Before Python 3.11.4, which includes Debian 12's Python, the
new exception is wrapped in another group, so the caller's `except` clause does not match it.
"""

from collections.abc import Generator
from contextlib import contextmanager
from typing import cast


@contextmanager
def unwrap_errors(kind: type[Exception]) -> Generator[None]:
    """Replace an exception group that holds only errors of type `kind` with its first error."""
    try:
        yield
    except ExceptionGroup as group:
        errors = _flatten(group)
        if all(isinstance(error, kind) for error in errors):
            raise errors[0] from None
        raise


def _flatten(error: Exception) -> list[Exception]:
    if not isinstance(error, ExceptionGroup):
        return [error]
    members = cast("ExceptionGroup[Exception]", error).exceptions
    return [leaf for member in members for leaf in _flatten(member)]
