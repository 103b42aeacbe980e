"""Make untrusted text safe to display in a terminal."""

import re

# C0 and C1 controls, line and paragraph separators, and bidirectional overrides and isolates.
_CONTROLS = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
_WHITESPACE = frozenset("\t\n\r\u2028\u2029")


def printable(text: str) -> str:
    """Return `text` as one line without control characters."""
    return _CONTROLS.sub(lambda match: " " if match[0] in _WHITESPACE else "", text)
