"""Unwrap the exception groups that nurseries raise."""

from collections.abc import Generator
from contextlib import contextmanager
from typing import cast

import trio


@contextmanager
def unwrap_errors(kind: type[Exception]) -> Generator[None]:
    """Replace an exception group that holds only errors of type `kind` with its first error.

    If such errors coincide with a cancellation, only the cancellation propagates. For example, a
    link may break while this node stops, because its peer is stopping too.
    """
    try:
        yield
    except BaseExceptionGroup as group:
        errors = _flatten(group)
        others = [error for error in errors if not isinstance(error, kind)]
        if all(isinstance(error, trio.Cancelled) for error in others):
            raise (others or errors)[0] from None
        raise


def _flatten(error: BaseException) -> list[BaseException]:
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    members = cast("BaseExceptionGroup[BaseException]", error).exceptions
    return [leaf for member in members for leaf in _flatten(member)]
