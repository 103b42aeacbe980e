"""Read a file of variables in the syntax of systemd's `EnvironmentFile=`.

Systemd reads the file itself, and only logs the assignments that it ignores. This module therefore
rejects the encodings and habits that `base.text` would tolerate.
"""

import codecs
import re
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB, read_bounded
from ringrift.deploy.service_spec import ServiceError

# A comment, or an assignment whose value may continue within quotes or after a backslash.
_ENTRY: Final = re.compile(
    r"""^[ \t]*+(?:[#;][^\n]*|(?P<name>[^=\n]*+)=[ \t]*"""
    r"""(?P<value>(?:'[^']*+'|"(?:[^"\\]|\\.)*+")?(?:[^\\\n]|\\.)*+))""",
    re.MULTILINE | re.DOTALL,
)
_VALUE_PART: Final = re.compile(
    r"""\A'(?P<single>[^']*)'|\A"(?P<double>(?:[^"\\]|\\.)*)"|\\\n|\\(?P<escaped>.)|[ \t]+\Z""",
    re.DOTALL,
)
_MISREAD_VALUE: Final = re.compile("^[“”„‘’\u00a0]|\u00a0$|[\ud800-\udfff]")


def check_env_file(path: Path) -> None:
    """Raise `ServiceError` unless systemd would set every variable. No value is ever quoted."""
    read_env_file(path)


def read_env_file(path: Path) -> dict[str, str]:
    """Return the variables that systemd would set. Raises `ServiceError` if it would lose any."""
    try:
        content = read_bounded(path, MIB)
    except OSError as error:
        raise ServiceError(f"Cannot read {path}: {error.strerror}. Check --env-file") from error
    if content.startswith(codecs.BOM_UTF8) or b"\0" in content:
        raise ServiceError(
            f"systemd cannot read {path}. Save it as UTF-8 without a byte-order mark"
        )
    text = re.sub("\r\n?", "\n", content.decode(errors="surrogateescape"))
    variables: dict[str, str] = {}
    for entry in _ENTRY.finditer(text):
        if entry["name"] is None:
            continue
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*[ \t]*", entry["name"]):
            reason = "would ignore this line: expected NAME=VALUE, without `export`"
        elif _MISREAD_VALUE.search(entry["value"]):
            reason = "would misread this value: expected UTF-8, with plain quotes and spaces"
        else:
            variables[entry["name"].strip()] = _VALUE_PART.sub(_unquote, entry["value"])
            continue
        line = text.count("\n", 0, entry.start()) + 1
        raise ServiceError(f"{path}:{line}: systemd {reason}")
    return variables


def _unquote(part: re.Match[str]) -> str:
    if part["double"] is not None:
        return re.sub(r'\\(?:\n|(["\\`$]))', r"\1", part["double"])
    return part["single"] or part["escaped"] or ""
