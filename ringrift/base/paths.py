"""Interpret the paths that users write: `~` is expanded, and a file's paths are relative to it.

A command-line parameter is a path if its type includes `Path`. A field of a user's file is a path
if it is annotated with `IsPath`.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, get_args, get_type_hints

import msgspec

from ringrift.base.bounded import UnsuitableFileError


@dataclass(frozen=True, slots=True)
class IsPath:
    """Marks a string field as a path, as in `Annotated[str, IsPath()]`.

    Attributes:
        when: Whether a value is a path, for fields that may also hold a name or a URL.
    """

    when: Callable[[str], bool] = bool


def expand_home(text: str) -> str:
    """Expand a leading `~` or `~USER`, which shells leave alone in files and after `--option=`.

    Raises:
        UnsuitableFileError: The user is unknown, and no file has that literal name.
    """
    expanded = os.path.expanduser(text)  # noqa: PTH111 - `Path` would drop a final slash
    if expanded.startswith("~") and not os.path.lexists(text.partition("/")[0]):
        raise UnsuitableFileError("unknown home directory", Path(text))
    return expanded


def resolve_path(text: str, file: Path) -> str:
    """Return the absolute form of a path that is written in `file`. Raises `OSError`."""
    return str(file.absolute().parent / expand_home(text))


def resolve_field(hint: object, text: str, file: Path) -> str:
    """Apply `resolve_path` to a field's value if `hint` marks it as a path."""
    return resolve_path(text, file) if _is_path(hint, text) else text


def resolve_fields[S: msgspec.Struct](table: S, file: Path) -> S:
    """Apply `resolve_field` to a struct that was read from `file`, and to its nested structs."""
    changes: dict[str, Any] = {}
    for name, hint in get_type_hints(type(table), include_extras=True).items():
        value = getattr(table, name, None)
        if isinstance(value, msgspec.Struct):
            changes[name] = resolve_fields(value, file)
        elif isinstance(value, str):
            changes[name] = resolve_field(hint, value, file)
    return msgspec.structs.replace(table, **changes)


def _is_path(hint: object, text: str) -> bool:
    if isinstance(hint, IsPath):
        return hint.when(text)
    return any(_is_path(inner, text) for inner in get_args(hint))


def find_xdg_directory(variable: str) -> Path | None:
    """Return the directory in an XDG variable. The specification ignores relative paths."""
    directory = Path(os.environ.get(variable, ""))
    return directory if directory.is_absolute() else None


def find_config_directory() -> Path:
    """Return ringrift's directory for private files that must outlast a node's data.

    Raises:
        RuntimeError: The home directory is unknown, and `XDG_CONFIG_HOME` is not set.
    """
    return (find_xdg_directory("XDG_CONFIG_HOME") or Path.home() / ".config") / "ringrift"


def list_data_roots(home: Path | None = None) -> list[Path]:
    """Return the parents of default data directories. New directories belong in the last one.

    `home` replaces this account's home directory.

    Raises:
        RuntimeError: The home directory is unknown, and `XDG_DATA_HOME` is not set.
    """
    configured = find_xdg_directory("XDG_DATA_HOME")
    try:
        homes = [(home or Path.home()) / ".local" / "share", configured]
    except RuntimeError:
        if configured is None:
            raise
        homes = [configured]
    return [each / "ringrift" for each in dict.fromkeys(homes) if each is not None]


def find_data_directory(name: str) -> Path:
    """Return the default data directory with this name, preferring one that exists.

    Raises:
        RuntimeError: See `list_data_roots`.
    """
    candidates = [root / name for root in list_data_roots()]
    return next(filter(os.path.lexists, candidates), candidates[-1])


def absolute_path(path: Path) -> Path:
    """Expand `~` and resolve `..`, so that the result stays valid without the working directory.

    Symbolic links after the last `..` are kept.
    """
    result = Path()
    for part in Path(expand_home(str(path))).absolute().parts:
        result = result.resolve().parent if part == ".." else result / part
    return result
