"""Reads a profile: a TOML file, overridden by ``RINGRIFT_<SECTION>_<FIELD>`` variables.

A wrong or unknown field is refused with its place and the nearest valid name, before anything else
of the node has started. Files are read as people save them.
"""

import difflib
import re
import tomllib
import typing
import unicodedata
import zlib
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec

from ringrift.bounded import MIB
from ringrift.engine.config import CONFIGS
from ringrift.engine.terminal.textfile import normalize_input, open_text
from ringrift.node.runtime.settings import (
    SECTIONS,
    Section,
    Settings,
    SettingsError,
    validate_settings,
)
from ringrift.node.runtime.variables import setting_variables
from ringrift.processes import absolute_path
from ringrift.wire.decoding import convert
from ringrift.wire.job import ConfigName

MAX_PROFILE_BYTES = MIB
EXTENDS = "extends"


def profile_directories() -> tuple[Path, ...]:
    """Return where shipped profiles may lie: inside the wheel, or beside a checkout's package."""
    package = Path(__file__).resolve().parents[2]
    return (package / "profiles", package.parent / "profiles")


def is_path(profile: str) -> bool:
    """Whether a profile is given by its path (``my/own.toml``), not by name (``laptop``)."""
    return profile.lower().endswith(".toml")


def absolute_profile(profile: str) -> str:
    """Return a profile's name, or its path in a form that is valid in any working directory."""
    return str(absolute_path(Path(profile))) if is_path(profile) else profile


def list_builtin_profiles() -> dict[str, Path]:
    """The profiles that come with ringrift, by name."""
    folders = reversed(profile_directories())
    return {path.stem: path for folder in folders for path in sorted(folder.glob("*.toml"))}


def profile_path(profile: str) -> Path:
    """Find a profile by name or by path."""
    if is_path(profile):
        try:
            path = Path(profile).expanduser()
            exists = path.is_file()
        except (OSError, RuntimeError) as error:
            raise SettingsError(f"the profile {profile} cannot be read: {error}") from error
        if not exists:
            raise SettingsError(f"the profile {profile} does not exist; give the path of a file")
        return path
    found = list_builtin_profiles()
    if profile not in found:
        known = ", ".join(sorted(found)) or "none at all"
        raise SettingsError(
            f"there is no profile {profile!r}; known are {known}, or give a path ending in .toml"
        )
    return found[profile]


_Given = dict[str, tuple[object, str]]
"""Fields as given: value, and where it was given."""


def load_settings(profile: str | Path, env: Mapping[str, str]) -> Settings:
    """Read a profile, then apply `env` (``RINGRIFT_HTTP_PORT=…``).

    Raises `SettingsError` with one sentence.
    """
    path = profile_path(str(profile))
    sections = _read(path)
    for name, (section, field) in setting_variables(env).items():
        sections[section][field] = (env[name], f"variable {name}")
    built: dict[str, Any] = {
        name: _build(SECTIONS[name], name, fields) for name, fields in sections.items()
    }
    settings = Settings(profile=path.stem, **built)
    validate_settings(settings, partial(_origin, sections, str(path)))
    return settings


def read_setting_origins(profile: str | Path) -> dict[str, str]:
    """Where a profile, or one that it extends, sets what, by `section.field`; raises
    `SettingsError`."""
    sections = _read(profile_path(str(profile)))
    return {
        f"{section}.{field}": where
        for section, fields in sections.items()
        for field, (_, where) in fields.items()
    }


def read_profile_description(path: Path) -> str:
    """What a profile is for: the remark that it begins with."""
    first = path.read_text(encoding="utf-8").partition("\n")[0]
    return first.removeprefix("#").strip() if first.startswith("#") else ""


def parse_setting_value(section: str, field: str, text: str) -> object:
    """What the text of a field means, as in a variable; raises `SettingsError`."""
    built = _build(SECTIONS[section], section, {field: (text, f"{section}.{field}")})
    return getattr(built, field)


def _read(path: Path, heirs: tuple[Path, ...] = ()) -> dict[str, _Given]:
    """The sections of a profile; what it does not set is as in the one that it extends.

    `heirs` are those that extend it, one after the other.
    """
    try:
        with open_text(path, MAX_PROFILE_BYTES) as file:
            text = file.read()
    except OSError as error:
        raise SettingsError(
            f"the profile {path} cannot be read: {error.strerror or error}"
        ) from error
    except (EOFError, UnicodeDecodeError, zlib.error) as error:
        raise SettingsError(f"the profile {path} is cut off, or no text") from error
    text, table = _parsed(path, text)
    own = {name: fields for name, fields in table.items() if name.lower() != EXTENDS}
    sections = _sections_of(path, text, own)
    for name in table.keys() - own.keys():
        where = f"{path}:{_line_of(text, name, None)}"
        older = _extended(path, where, table[name])
        if older.resolve() in (path.resolve(), *heirs):
            raise SettingsError(f"{where}: {EXTENDS}: {older.stem} extends itself; name another")
        for section, fields in _read(older, (path.resolve(), *heirs)).items():
            sections[section] = {**fields, **sections[section]}
    return sections


def _extended(path: Path, where: str, named: object) -> Path:
    """The profile that another one extends: a shipped one, or a file beside it."""
    if not isinstance(named, str):
        raise SettingsError(f'{where}: {EXTENDS}: must name a profile, as in {EXTENDS} = "cuda"')
    beside = path.parent / named
    if is_path(named) and beside.is_file():
        return beside
    try:
        return profile_path(named)
    except SettingsError as error:
        raise SettingsError(f"{where}: {EXTENDS}: {error}") from error


def _parsed(path: Path, text: str) -> tuple[str, dict[str, object]]:
    """The TOML of a profile; what a word processor made of it counts as it was typed."""
    try:
        try:
            return text, tomllib.loads(text)
        except tomllib.TOMLDecodeError as error:
            typed = _CAPITAL_TRUTH.sub(lambda match: match[0].lower(), normalize_input(text))
            try:
                return typed, tomllib.loads(typed)
            except tomllib.TOMLDecodeError:
                raise SettingsError(
                    f"{path}: not TOML: {error}; write [section], below it field = value, and "
                    "remarks after a #"
                ) from error
    except RecursionError as error:
        raise SettingsError(f"{path}: not TOML of ours: it is nested too deeply") from error


_CAPITAL_TRUTH = re.compile(r"= *(?:true|false)\b", re.IGNORECASE)


def _origin(sections: Mapping[str, _Given], profile: str, section: str, *fields: str) -> str:
    """Say where these fields were given: by a variable, else in the profile, else in one that it
    extends. What one spoilt must not be blamed on the next."""
    origins = [sections[section][field][1] for field in fields if field in sections[section]]
    origins.sort(key=lambda o: 0 if o.startswith("variable ") else 2 - o.startswith(f"{profile}:"))
    return origins[0] if origins else profile


def _sections_of(path: Path, text: str, table: Mapping[str, object]) -> dict[str, _Given]:
    sections: dict[str, _Given] = {name: {} for name in SECTIONS}
    for given, fields in table.items():
        where, section = f"{path}:{_line_of(text, given, None)}", given.lower()
        if section not in SECTIONS:
            raise SettingsError(f"{where}: unknown section {given!r}{_nearest(section, SECTIONS)}")
        if not isinstance(fields, dict):
            raise SettingsError(f"{where}: {section} must be a section; write [{section}]")
        for name, value in typing.cast("dict[str, object]", fields).items():
            place, field = f"{path}:{_line_of(text, given, name)}", name.lower()
            known = SECTIONS[section].__struct_fields__
            if field not in known:
                raise SettingsError(
                    f"{place}: unknown field {field!r} in [{section}]{_nearest(field, known)}"
                )
            if field in sections[section]:
                raise SettingsError(f"{place}: [{section}] {field}: is given twice; keep one")
            try:
                msgspec.json.encode(value)
            except UnicodeEncodeError as error:
                raise SettingsError(
                    f"{place}: [{section}] {field}: has letters that are not UTF-8; save the file "
                    "as UTF-8"
                ) from error
            sections[section][field] = (value, place)
    return sections


def _nearest(wrong: str, valid: typing.Iterable[str]) -> str:
    names = sorted(valid)
    close = difflib.get_close_matches(wrong, names, n=1, cutoff=0.5)
    return f"; did you mean {close[0]!r}?" if close else f"; valid are {', '.join(names)}"


def _line_of(text: str, section: str, field: str | None) -> int:
    """Return the line on which a section or field of this (valid) TOML text is written."""
    current = ""
    for number, line in enumerate(text.split("\n"), start=1):
        header = re.match(r"\s*\[\s*([A-Za-z0-9_.\"-]+)\s*\]", line)
        if header:
            current = header.group(1).strip('"')
            if field is None and current == section:
                return number
            continue
        key = re.match(r"\s*([A-Za-z0-9_.\"-]+)\s*=", line)
        if key is None:
            continue
        name = key.group(1).strip('"')
        if field is None and current == "" and name.split(".")[0] == section:
            return number
        if field is not None and (current, name) == (section, field):
            return number
    return 1


def _build(kind: type[Section], section: str, given: _Given) -> Section:
    values: dict[str, object] = {}
    for field, (value, where) in given.items():
        hint = typing.get_type_hints(kind, include_extras=True)[field]
        is_text = isinstance(value, str)  # a variable, or what people quote: numbers, a list of one
        try:
            if isinstance(value, str):
                value = _parse_text(hint, value)
            value = _in_lower_case(value) if _choices(hint) else value
            values[field] = convert(value, hint, strict=not is_text)
        except msgspec.ValidationError as error:
            reason = str(error).replace(" - at `$", f" - at `{field}").replace("`", "")
            unknown = _unknown(value, _choices(hint))
            if unknown:
                reason = f"{unknown[0]!r} is unknown; valid are {', '.join(_choices(hint))}"
            elif "matching regex" in reason:
                reason = (
                    f"{value!r} may only have letters from a to z, digits, '.', '_' and '-', as in "
                    f"{sanitize_name(str(value))!r}"
                )
            raise SettingsError(f"{where}: [{section}] {field}: {reason}") from error
    return kind(**values)


def _choices(hint: object) -> tuple[str, ...]:
    """Return the words that a type allows, wherever in it they are listed; all in lower case."""
    if typing.get_origin(hint) is Literal:
        return tuple(map(str, typing.get_args(hint)))
    if hint == bool | Literal["auto"]:
        return ("auto", "true", "false")
    if hint == ConfigName:
        return tuple(config.name for config in CONFIGS)
    return tuple(word for inner in typing.get_args(hint) for word in _choices(inner))


def _in_lower_case(value: object) -> object:
    if isinstance(value, list):
        return [_in_lower_case(each) for each in typing.cast("list[object]", value)]
    return value.strip().lower() if isinstance(value, str) else value


def _unknown(value: object, valid: tuple[str, ...]) -> list[str]:
    """Return the words that are none of the valid ones, where only some are."""
    words = typing.cast("list[object]", value if isinstance(value, list) else [value])
    return [word for word in words if valid and isinstance(word, str) and word not in valid]


def sanitize_name(name: str) -> str:
    """A name for people in signs that ids and commands can have, too: "ünit" becomes "unit".

    What has no such letter becomes "-", but never at the start, where it would be an option.
    """
    plain = ""
    for letter in unicodedata.normalize("NFKD", name):
        known = letter.isascii() and (letter.isalnum() or letter in "-_")
        plain += letter if known else "" if unicodedata.combining(letter) else "-"
    return plain.lstrip("-")[:48] or "node"


def _parse_text(hint: object, text: str) -> object:
    """Split text at commas where the field is a list."""
    inner = typing.get_args(hint)[0] if typing.get_origin(hint) is Annotated else hint
    if str not in (inner, *typing.get_args(inner)):  # a path keeps its letters
        text = normalize_input(text)
    if bool in typing.get_args(inner):
        return {"true": True, "1": True, "false": False, "0": False}.get(text.strip().lower(), text)
    if typing.get_origin(inner) is tuple:
        return [part.strip() for part in text.split(",") if part.strip()]
    return text
