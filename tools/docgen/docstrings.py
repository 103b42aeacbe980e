"""Parse Google-style docstrings."""

import inspect
import re
from textwrap import dedent

_SECTION = re.compile(r"^(Args|Attributes|Returns|Yields|Raises):\n((?: +.*\n?)+)", re.MULTILINE)


def parse_docstring(subject: object) -> tuple[str, dict[str, str]]:
    """Return an object's description, and the text of each docstring section by title."""
    text = inspect.cleandoc(subject.__doc__ or "")
    sections = {title: dedent(body) for title, body in _SECTION.findall(text)}
    return _SECTION.sub("", text).strip(), sections


def parse_entries(section: str) -> dict[str, str]:
    """Return the `name: description` entries of a section."""
    entries = (line.partition(": ") for line in re.sub(r"\n +", " ", section).splitlines())
    return {name: description for name, _, description in entries}
