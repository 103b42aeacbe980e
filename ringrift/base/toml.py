"""Parse user-supplied TOML in bounded time and memory, tolerating a word processor's edits."""

import re
import tomllib
from typing import Any, NamedTuple, cast

from ringrift.base.text import normalize_input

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
_DEEP_KEY = re.compile(rf"(?:\.[\w \t-]++){{{MAX_KEY_PARTS}}}")
_BOOLEAN_VALUE = re.compile(r"= *(?:true|false)\b", re.IGNORECASE)


class TomlError(ValueError):
    """A text is not valid TOML. The caller prefixes the message with the file name."""


class TomlDocument(NamedTuple):
    """A parsed document, and the text in which its keys can be located."""

    text: str
    table: dict[str, Any]


def parse_toml(text: str) -> TomlDocument:
    """Parse TOML, retrying with a word processor's substitutions undone. Raises `TomlError`."""
    try:
        return _parse_bounded(text)
    except tomllib.TOMLDecodeError as error:
        normalized = _BOOLEAN_VALUE.sub(lambda match: match[0].lower(), normalize_input(text))
        try:
            return _parse_bounded(normalized)
        except tomllib.TOMLDecodeError:
            raise TomlError(
                f"invalid TOML: {error}; expected [section] headers, field = value lines "
                "and # comments"
            ) from error


def _parse_bounded(text: str) -> TomlDocument:
    if _DEEP_KEY.search(_STRING_OR_COMMENT.sub("_", text)):
        raise TomlError("a dotted key is nested too deeply; expected section.field")
    try:
        table = tomllib.loads(text)
        _check_integers(table)
    except tomllib.TOMLDecodeError:
        raise
    except RecursionError as error:
        raise TomlError("a value is nested too deeply") from error
    except ValueError as error:
        raise TomlError("a number has too many digits") from error
    return TomlDocument(text, table)


def _check_integers(value: object) -> None:
    """Raise `ValueError` for a huge integer, as tomllib does only if it is decimal."""
    if isinstance(value, dict):
        _check_integers(list(cast("dict[str, object]", value).values()))
    elif isinstance(value, list):
        for item in cast("list[object]", value):
            _check_integers(item)
    elif isinstance(value, int) and value.bit_length() > MAX_INTEGER_BITS:
        raise ValueError("integer too large")
