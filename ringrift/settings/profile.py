"""Load settings from a TOML profile and ``RINGRIFT_<SECTION>_<FIELD>`` variables.

Errors give the file and line, and suggest the closest valid name. Common editor artifacts, such as
byte order marks and typographic quotes, are tolerated.
"""

import difflib
import re
import typing
import unicodedata
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec

from ringrift.base.bounded import MIB
from ringrift.base.paths import absolute_path, expand_home, resolve_field, resolve_path
from ringrift.base.text import normalize_input, normalize_keyword, read_text
from ringrift.base.toml import TomlError, parse_toml
from ringrift.engine.config import CONFIGS
from ringrift.settings.schema import (
    SECTIONS,
    InvalidValueError,
    Section,
    Settings,
    SettingsError,
    validate_settings,
)
from ringrift.settings.variables import find_setting_variables
from ringrift.wire.decoding import convert
from ringrift.wire.job import ConfigName
from ringrift.wire.setting_names import get_current_field

MAX_PROFILE_BYTES = MIB
MAX_ECHOED_CHARS = 80
EXTENDS = "extends"
COMMAND_LINE = "command line"


def profile_directories() -> tuple[Path, ...]:
    """Return the locations of the built-in profiles in a wheel and in a source checkout."""
    package = Path(__file__).resolve().parents[1]
    return (package / "profiles", package.parent / "profiles")


def is_path(profile: str) -> bool:
    """Return whether `profile` is a path (``my/own.toml``) rather than a name (``laptop``)."""
    return profile.lower().endswith(".toml")


def absolute_profile(profile: str) -> str:
    """Return a profile's name, or its path in a form that is valid in any working directory."""
    return str(absolute_path(Path(profile))) if is_path(profile) else profile


def list_builtin_profiles() -> dict[str, Path]:
    """Return the paths of the built-in profiles by name."""
    folders = reversed(profile_directories())
    return {path.stem: path for folder in folders for path in sorted(folder.glob("*.toml"))}


def resolve_profile_path(profile: str) -> Path:
    """Find a profile by name or by path."""
    if is_path(profile):
        try:
            path = Path(expand_home(profile))
            exists, is_file = path.exists(), path.is_file()
        except OSError as error:
            raise SettingsError(
                f"the profile {profile} cannot be read: {error.strerror}"
            ) from error
        if not exists:
            raise SettingsError(f"the profile {profile} does not exist")
        if not is_file:  # A node rereads its profile, so a pipe would not work.
            raise SettingsError(f"the profile {profile} is not a regular file")
        return path
    found = list_builtin_profiles()
    if profile not in found:
        known = ", ".join(sorted(found)) or "(none installed)"
        raise SettingsError(
            f"unknown profile {profile!r}; expected one of {known}, or a path ending in .toml"
        )
    return found[profile]


_RawFields = dict[str, tuple[object, str]]
"""The unvalidated value and the origin of each field, by stored name."""


def load_settings(
    profile: str | Path, env: Mapping[str, str], assignments: Mapping[str, str] | None = None
) -> Settings:
    """Read a profile, then apply `env` (``RINGRIFT_HTTP_PORT=…``) and `parse_assignments`' result.

    Raises `SettingsError` if the profile, a variable or an assignment is invalid.
    """
    path = resolve_profile_path(str(profile))
    sections = _read_profile(path)
    for name, (section, field) in find_setting_variables(env).items():
        sections[section][field] = (env[name], f"variable {name}")
    for name, text in (assignments or {}).items():
        section, _, field = name.partition(".")
        sections[section][field] = (text, COMMAND_LINE)
    if "configs" in sections["pipeline"]:
        sections["pipeline"].pop("initial_configs", None)
    built: dict[str, Any] = {
        name: _build_section(name, fields) for name, fields in sections.items()
    }
    settings = Settings(profile=path.stem, **built)
    validate_settings(settings, partial(_find_origin, sections, str(path)))
    return settings


def read_setting_origins(profile: str | Path) -> dict[str, str]:
    """Return the `file:line` of each setting in a profile and its bases, by stored name.

    Raises `SettingsError` if a file cannot be parsed.
    """
    sections = _read_profile(resolve_profile_path(str(profile)))
    return {
        f"{section}.{field}": where
        for section, fields in sections.items()
        for field, (_, where) in fields.items()
    }


def read_profile_description(path: Path) -> str:
    """Return the comment on a profile's first line, or an empty string."""
    first = read_text(path, MAX_PROFILE_BYTES).partition("\n")[0]
    return first.removeprefix("#").strip() if first.startswith("#") else ""


def parse_setting_value(section: str, field: str, text: str) -> object:
    """Parse a value with the syntax of an environment variable. Raises `InvalidValueError`."""
    built = _build_section(section, {field: (text, f"{section}.{field}")})
    return getattr(built, field)


def check_setting_variables(env: Mapping[str, str]) -> None:
    """Check each variable alone, for a node whose profile is unknown. Raises `SettingsError`."""
    for name, (section, field) in find_setting_variables(env).items():
        _build_section(section, {field: (env[name], f"variable {name}")})


def _read_profile(path: Path, descendants: tuple[Path, ...] = ()) -> dict[str, _RawFields]:
    """Read a profile's sections and merge them over those of its base profile.

    `descendants` lists the profiles that extend this one, for cycle detection.
    """
    try:
        text = read_text(path, MAX_PROFILE_BYTES)
        table = parse_toml(text)
    except OSError as error:
        raise SettingsError(
            f"the profile {path} cannot be read: {error.strerror or error}"
        ) from error
    except TomlError as error:
        raise SettingsError(f"{path}: {error}") from error
    own = {name: fields for name, fields in table.items() if name.lower() != EXTENDS}
    sections = _collect_sections(path, text, own)
    for name in table.keys() - own.keys():
        where = f"{path}:{_find_line(text, name, None)}"
        base = _resolve_base(path, where, table[name])
        if base.resolve() in (path.resolve(), *descendants):
            raise SettingsError(f"{where}: {EXTENDS}: {base.stem} extends itself")
        for section, fields in _read_profile(base, (path.resolve(), *descendants)).items():
            sections[section] = {**fields, **sections[section]}
    return sections


def _resolve_base(path: Path, where: str, reference: object) -> Path:
    """Resolve `extends` to a built-in profile or a file relative to `path`."""
    if not isinstance(reference, str):
        raise SettingsError(f'{where}: {EXTENDS}: must name a profile, as in {EXTENDS} = "cuda"')
    try:
        name = resolve_path(reference, path) if is_path(reference) else normalize_keyword(reference)
        return resolve_profile_path(name)
    except (SettingsError, OSError) as error:
        raise SettingsError(f"{where}: {EXTENDS}: {error}") from error


def _find_origin(
    sections: Mapping[str, _RawFields], profile: str, section: str, *fields: str
) -> str:
    """Return the highest-precedence origin of `fields`: a variable, the profile, then its base.

    A conflict is attributed to the override that introduced it.
    """
    origins = [sections[section][field][1] for field in fields if field in sections[section]]
    if COMMAND_LINE in origins:
        return COMMAND_LINE
    origins.sort(key=lambda o: 0 if o.startswith("variable ") else 2 - o.startswith(f"{profile}:"))
    return origins[0] if origins else profile


def _collect_sections(path: Path, text: str, table: Mapping[str, object]) -> dict[str, _RawFields]:
    sections: dict[str, _RawFields] = {name: {} for name in SECTIONS}
    for given, fields in table.items():
        where = f"{path}:{_find_line(text, given, None)}"
        section = given.lower()
        if section not in SECTIONS:
            hint = _suggest_name(section, SECTIONS)
            raise SettingsError(f"{where}: unknown section {given[:MAX_ECHOED_CHARS]!r}{hint}")
        if not isinstance(fields, dict):
            raise SettingsError(f"{where}: {section} must be a section; write [{section}]")
        for name, value in typing.cast("dict[str, object]", fields).items():
            where = f"{path}:{_find_line(text, given, name)}"
            field = _find_field(where, section, name.lower())
            prefix = f"{where}: [{section}] {field}"
            if field in sections[section]:
                raise SettingsError(
                    f"{prefix}: is set twice, perhaps under a former name; remove one"
                )
            try:
                msgspec.json.encode(value)
            except UnicodeEncodeError as error:
                raise SettingsError(f"{prefix}: is not UTF-8; save the file as UTF-8") from error
            if isinstance(value, str):
                with suppress(OSError):  # A bad path disables its feature, but not the node.
                    value = resolve_field(_get_field_type(section, field), value, path)
            sections[section][field] = (value, where)
    return sections


def _find_field(where: str, section: str, name: str) -> str:
    """Return the current name of a field. Raises `SettingsError` if the field is unknown."""
    field = get_current_field(section, name)
    known = SECTIONS[section].__struct_fields__
    if field in known:
        return field
    hint = _suggest_name(name, known)
    raise SettingsError(f"{where}: unknown field {name[:MAX_ECHOED_CHARS]!r} in [{section}]{hint}")


def _suggest_name(unknown: str, valid: typing.Iterable[str]) -> str:
    names = sorted(valid)
    close = difflib.get_close_matches(unknown, names, n=1, cutoff=0.5)
    return f"; did you mean {close[0]!r}?" if close else f"; expected one of {', '.join(names)}"


def _find_line(text: str, section: str, field: str | None) -> int:
    """Return the line number of a section or field in valid TOML, or 1 if it is not found."""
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


def _build_section(section: str, given: _RawFields) -> Section:
    values: dict[str, object] = {}
    for field, (value, where) in given.items():
        hint = _get_field_type(section, field)
        is_text = isinstance(value, str)  # a variable, a quoted number or a comma-separated list
        try:
            if isinstance(value, str):
                value = _parse_text(hint, value)
            value = _to_lowercase(value) if _get_choices(hint) else value
            value = expand_configs(value) if (section, field) == ("pipeline", "configs") else value
            values[field] = convert(value, hint, strict=not is_text)
        except msgspec.ValidationError as error:
            reason = str(error).replace(" - at `$", f" - at `{field}").replace("`", "")
            unknown = _find_invalid(value, _get_choices(hint))
            if unknown:
                choices = ", ".join(choice or '""' for choice in _get_choices(hint))
                reason = f"{unknown[0]!r} is unknown; expected one of {choices}"
            elif "matching regex" in reason:
                reason = (
                    f"{value!r} may contain only ASCII letters, digits, '.', '_' and '-', as in "
                    f"{sanitize_name(str(value))!r}"
                )
            raise InvalidValueError(f"{where}: [{section}] {field}", reason) from error
    return SECTIONS[section](**values)


def expand_configs(value: object) -> object:
    """Replace `all`, as the value of `pipeline.configs`, with every game configuration."""
    return [config.name for config in CONFIGS] if value in ("all", ["all"]) else value


def _get_field_type(section: str, field: str) -> object:
    return typing.get_type_hints(SECTIONS[section], include_extras=True)[field]


def _get_choices(hint: object) -> tuple[str, ...]:
    """Return the lowercase literal values allowed by a type or its nested types."""
    if typing.get_origin(hint) is Literal:
        return tuple(map(str, typing.get_args(hint)))
    if hint == bool | Literal["auto"]:
        return ("auto", "true", "false")
    if hint == ConfigName:
        return tuple(config.name for config in CONFIGS)
    return tuple(word for inner in typing.get_args(hint) for word in _get_choices(inner))


def _to_lowercase(value: object) -> object:
    if isinstance(value, list):
        return [_to_lowercase(each) for each in typing.cast("list[object]", value)]
    return normalize_keyword(value) if isinstance(value, str) else value


def _find_invalid(value: object, valid: tuple[str, ...]) -> list[str]:
    """Return the strings in `value` that are not in `valid`. An empty `valid` allows any string."""
    words = typing.cast("list[object]", value if isinstance(value, list) else [value])
    return [word for word in words if valid and isinstance(word, str) and word not in valid]


def sanitize_name(name: str) -> str:
    """Reduce a name to characters that are safe in IDs and commands: "ünit" becomes "unit".

    Other characters become "-". Leading hyphens are removed because they would look like an option.
    """
    plain = ""
    for letter in unicodedata.normalize("NFKD", name):
        known = letter.isascii() and (letter.isalnum() or letter in "-_")
        plain += letter if known else "" if unicodedata.combining(letter) else "-"
    return plain.lstrip("-")[:48] or "node"


def _parse_text(hint: object, text: str) -> object:
    """Normalize a string for the type `hint`, parsing booleans and comma-separated lists."""
    inner = typing.get_args(hint)[0] if typing.get_origin(hint) is Annotated else hint
    if str not in (inner, *typing.get_args(inner)):  # paths must not be normalized
        text = normalize_input(text)
    if inner in (int, float):
        _reject_ambiguous_number(text.strip(), is_integer=inner is int)
    if bool in typing.get_args(inner):
        return {"true": True, "1": True, "false": False, "0": False}.get(text.strip().lower(), text)
    if typing.get_origin(inner) is tuple:
        return [part.strip() for part in text.split(",") if part.strip()]
    return text


def _reject_ambiguous_number(text: str, *, is_integer: bool) -> None:
    """Raise `ValidationError` for a separator, whose meaning depends on the writer's country."""
    if re.fullmatch(r"-?[0-9.,]+ ?%", text):
        raise msgspec.ValidationError(f"{text!r} is a percentage; write a fraction, such as 0.05")
    if is_integer and re.fullmatch(r"-?[0-9]+([.,' _][0-9]+)+", text):
        raise msgspec.ValidationError(
            f"{text!r} has a separator; expected a whole number with only digits, such as 250000"
        )
    if re.fullmatch(r"-?[0-9.]*,[0-9.,]+", text):
        raise msgspec.ValidationError(
            f"{text!r} has a comma; use a decimal point and no other separator, as in 1500.5"
        )
