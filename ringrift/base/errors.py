"""The error that a user can act on, as opposed to a bug."""

from collections.abc import Generator
from contextlib import contextmanager


class UserError(Exception):
    """A failure that the command line reports with its message and without a traceback.

    Attributes:
        exit_code: 2 if the request is invalid, or 1 if it could not be completed.
    """

    exit_code = 2

    def __init__(self, message: str = "", exit_code: int | None = None) -> None:
        super().__init__(message)
        if exit_code is not None:
            self.exit_code = exit_code


@contextmanager
def as_user_error(*kinds: type[Exception], option: str = "") -> Generator[None]:
    """Raise errors of these kinds as a `UserError`, and name the option that caused them."""
    try:
        yield
    except kinds as error:
        exit_code = error.exit_code if isinstance(error, UserError) else None
        raise UserError(f"{option}: {error}" if option else str(error), exit_code) from error
