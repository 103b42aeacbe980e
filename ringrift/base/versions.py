"""Distinguish files from a newer version of ringrift from damaged files."""

import re
from typing import Final

import msgspec

# msgspec has one exception type for all mismatches. These are the ones that an addition causes.
_ADDITION: Final = re.compile(r"Object contains unknown field|Invalid (enum )?value")


def explain_newer(subject: object, detail: object) -> str:
    """Return the error message for a file that is known to come from a newer version."""
    return f"{subject} needs a newer version of ringrift ({detail}). Upgrade ringrift."


def explain_unreadable(subject: object, error: BaseException | None, otherwise: str) -> str:
    """Return the error message for a file that ringrift wrote and cannot decode.

    Args:
        subject: The file.
        error: The failure. If it or its cause is an unknown field or choice, the file is newer.
        otherwise: The message for any other failure.
    """
    while error is not None:
        if isinstance(error, msgspec.ValidationError) and _ADDITION.match(str(error)):
            return explain_newer(subject, error)
        error = error.__cause__
    return otherwise
