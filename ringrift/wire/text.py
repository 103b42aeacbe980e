"""Make untrusted text safe to display in a terminal."""

import json
import re

CONTROL_SEQUENCE = re.compile(
    r"\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]"
)
"""An ANSI CSI sequence, C0 or C1 control, line separator, or bidirectional override or isolate."""

_UNSAFE_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
_WHITESPACE = frozenset("\t\n\r\u2028\u2029")
# The same characters in UTF-8 JSON, where C0 controls are always escaped.
_JSON_CONTROL = re.compile(
    rb"\\[bfnrtu]|\x7f|\xc2[\x80-\x9f]|\xe2\x80[\xa8-\xae]|\xe2\x81[\xa6-\xa9]"
)
# The closing quote is optional so that matching stays linear in a truncated document.
_JSON_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?')


def printable(text: str) -> str:
    """Return `text` as one line without control characters."""
    return CONTROL_SEQUENCE.sub(lambda match: " " if match[0] in _WHITESPACE else "", text)


def printable_lines(text: str) -> str:
    """Return `text` without control characters other than newlines."""
    return "\n".join(map(printable, text.split("\n")))


def escape_controls(text: str) -> str:
    """Return `text` as one line with its control characters shown as Python escape sequences."""
    return _UNSAFE_CHARACTER.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def sanitize_json(document: bytes | bytearray) -> bytes | bytearray:
    """Apply `printable` to every string in a JSON document. Invalid JSON stays invalid."""
    if not _JSON_CONTROL.search(document):
        return document
    return _JSON_STRING.sub(_sanitize_json_string, bytes(document))


def _sanitize_json_string(match: re.Match[bytes]) -> bytes:
    if not _JSON_CONTROL.search(match[0]):
        return match[0]
    try:
        return json.dumps(printable(json.loads(match[0].decode()))).encode()
    except ValueError:
        return match[0]  # the caller's decoder reports the error
