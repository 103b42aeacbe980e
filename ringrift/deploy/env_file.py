"""Read a file of variables in the syntax of systemd's `EnvironmentFile=`.

Systemd reads the file itself, and only logs the assignments that it ignores. This module therefore
rejects the encodings and habits that `base.text` would tolerate.
"""

import codecs
import re
from collections.abc import Container
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB, read_bounded
from ringrift.deploy.service_spec import ServiceError

_QUOTED: Final = r"""(?:'[^']*+'|"(?:[^"\\]|\\.)*+")"""
# A comment, an assignment whose value may continue within quotes or after a backslash, or a line
# that is neither.
_ENTRY: Final = re.compile(
    r"^[ \t]*+(?:[#;][^\n]*|(?P<name>[^=\n]*+)=[ \t]*"
    rf"(?P<value>{_QUOTED}?(?:[^\\\n]|\\.)*+)|(?P<stray>[^\n]+))",
    re.MULTILINE | re.DOTALL,
)
_VALUE_PART: Final = re.compile(
    r"""\A'(?P<single>[^']*)'|\A"(?P<double>(?:[^"\\]|\\.)*)"|\\\n|\\(?P<escaped>.)|[ \t]+\Z""",
    re.DOTALL,
)
_MISREAD_VALUE: Final = re.compile("^[“”„‘’\u00a0]|\u00a0$|[\ud800-\udfff]")


def check_env_file(path: Path) -> dict[str, str]:
    """Like `read_env_file`, but also reject likely mistakes, such as a comment after a value.

    Only new services are checked, because an installed service must still start with its file.
    """
    names: set[str] = set()
    for entry in _ENTRY.finditer(_read_content(path)):
        if reason := _explain_loss(entry) or _explain_surprise(entry, names):
            raise _build_error(path, entry, reason)
        if entry["name"] is not None:
            names.add(entry["name"].strip())
    return read_env_file(path)


def read_env_file(path: Path) -> dict[str, str]:
    """Return the variables that systemd would set. Raises `ServiceError` if it would lose any."""
    variables: dict[str, str] = {}
    for entry in _ENTRY.finditer(_read_content(path)):
        if reason := _explain_loss(entry):
            raise _build_error(path, entry, reason)
        if entry["name"] is not None:
            variables[entry["name"].strip()] = _VALUE_PART.sub(_unquote, entry["value"])
    return variables


def _read_content(path: Path) -> str:
    try:
        content = read_bounded(path, MIB)
    except OSError as error:
        raise ServiceError(f"Cannot read {path}: {error.strerror}. Check --env-file") from error
    if content.startswith(codecs.BOM_UTF8) or b"\0" in content:
        raise ServiceError(
            f"systemd cannot read {path}. Save it as UTF-8 without a byte-order mark"
        )
    return re.sub("\r\n?", "\n", content.decode(errors="surrogateescape"))


def _explain_loss(entry: re.Match[str]) -> str | None:
    if entry["name"] is None:
        return None
    if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*[ \t]*", entry["name"]):
        return "would ignore this line: expected NAME=VALUE, without `export`"
    if _MISREAD_VALUE.search(entry["value"]):
        return "would misread this value: expected UTF-8, with plain quotes and spaces"
    return None


def _explain_surprise(entry: re.Match[str], earlier_names: Container[str]) -> str | None:
    if entry["stray"] is not None:
        return "would ignore this line: expected NAME=VALUE"
    if entry["name"] is None:
        return None
    if (name := entry["name"].strip()) in earlier_names:
        return f"would ignore the earlier value of {name}. Remove one of them"
    if entry["value"].startswith(("'", '"')):
        if not re.fullmatch(rf"{_QUOTED}[ \t]*", entry["value"], re.DOTALL):
            return "would misread this value: expected a closing quote, and nothing after it"
    elif re.search(r"[ \t]#", entry[0]):
        return "would include this comment in the value. Move it to its own line, or add quotes"
    return None


def _build_error(path: Path, entry: re.Match[str], reason: str) -> ServiceError:
    """Locate an entry without quoting its value, which may be a secret."""
    line = entry.string.count("\n", 0, entry.start()) + 1
    return ServiceError(f"{path}:{line}: systemd {reason}")


def _unquote(part: re.Match[str]) -> str:
    if part["double"] is not None:
        return re.sub(r'\\(?:\n|(["\\`$]))', r"\1", part["double"])
    return part["single"] or part["escaped"] or ""
