"""Parse the `section.field=value` arguments with which a command changes settings."""

import difflib
from collections.abc import Collection, Iterable

from ringrift.base.errors import UserError
from ringrift.settings.schema import SECTIONS
from ringrift.wire.setting_names import get_current_name

ALL_NAMES = tuple(
    f"{section}.{field}" for section, kind in SECTIONS.items() for field in kind.__struct_fields__
)


def parse_assignments(
    texts: Iterable[str], known: Collection[str] = ALL_NAMES, noun: str = "setting"
) -> dict[str, str]:
    """Return each setting's text by name. The text has the syntax of an environment variable.

    Raises:
        UserError: An argument is not an assignment, or its name is unknown or repeated.
    """
    values: dict[str, str] = {}
    for text in texts:
        given, equals, value = text.partition("=")
        if not equals:
            raise UserError(f"Invalid assignment {text!r}: expected section.field=value")
        name = get_current_name(given.strip().lower())
        if name not in known:
            raise UserError(f"Unknown {noun} {given.strip()!r}{suggest_setting(name, known)}")
        if name in values:
            raise UserError(f"{name} is set twice. Set it once, and separate a list with commas")
        values[name] = value
    return values


def suggest_setting(name: str, known: Collection[str]) -> str:
    """Return the end of an error about an unknown name."""
    close = [each for each in known if each.partition(".")[2] == name]
    close = close or difflib.get_close_matches(name, known, n=1, cutoff=0.5)
    if close:
        return f"; did you mean {close[0]}?"
    return "; list the settings with `ringrift config show`"
