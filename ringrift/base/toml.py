"""Parse user-supplied TOML in bounded time and memory."""

import re
import tomllib
import unicodedata
from typing import Any, cast

MAX_KEY_PARTS = 8
"""tomllib needs quadratic time and memory in the parts of a dotted key. Valid keys have five."""
MAX_INTEGER_BITS = 1_024
"""Far above any valid value, and below the size that Python refuses to print in a message."""

# Closing quotes are optional so that matching stays linear in an invalid document.
_STRING_OR_COMMENT = re.compile(
    r'"{3}(?:[^"\\]|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]|\\.)*+"?'
    r"|'{3}(?:[^']|'(?!''))*+'{0,5}|'[^'\n]*+'?"
    r"|#[^\n]*",
    re.DOTALL,
)
_NON_ASCII = re.compile(r"[^\x00-\x7f]")
_DEEP_KEY = re.compile(rf"(?:\.[\w \t-]++){{{MAX_KEY_PARTS}}}")


class TomlError(ValueError):
    """A text is not valid TOML. The caller prefixes the message with the file name."""


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML. Raises `TomlError`."""
    syntax = _STRING_OR_COMMENT.sub("_", text)
    if _DEEP_KEY.search(syntax):
        raise TomlError("a dotted key is nested too deeply; expected section.field")
    try:
        table = tomllib.loads(text)
        _check_integers(table)
    except tomllib.TOMLDecodeError as error:
        raise TomlError(f"invalid TOML: {error}; {_suggest_fix(syntax)}") from error
    except RecursionError as error:
        raise TomlError("a value is nested too deeply") from error
    except ValueError as error:
        raise TomlError("a number has too many digits") from error
    return table


def _suggest_fix(syntax: str) -> str:
    """Return advice for an invalid document, given its text outside strings and comments."""
    if found := _NON_ASCII.search(syntax):
        name = unicodedata.name(found[0], "non-ASCII character").lower()
        return f"replace the {name} {found[0]!r} with plain ASCII"
    return "expected [section] headers, field = value lines, lowercase booleans and # comments"


def _check_integers(value: object) -> None:
    """Raise `ValueError` for a huge integer, as tomllib does only if it is decimal."""
    if isinstance(value, dict):
        _check_integers(list(cast("dict[str, object]", value).values()))
    elif isinstance(value, list):
        for item in cast("list[object]", value):
            _check_integers(item)
    elif isinstance(value, int) and value.bit_length() > MAX_INTEGER_BITS:
        raise ValueError("integer too large")
