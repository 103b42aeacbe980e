"""The hosts of a cluster, and the validation of their fields."""

import difflib
import hashlib
import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final, Literal, cast, get_args

import msgspec

from ringrift.base.errors import UserError
from ringrift.base.paths import IsPath, find_config_directory, resolve_fields, resolve_path
from ringrift.base.text import normalize_keyword
from ringrift.settings.profile import is_path, load_settings, sanitize_name
from ringrift.settings.schema import SECTIONS, Settings, SettingsError, redact_settings
from ringrift.settings.variables import SETTINGS, variable_name
from ringrift.wire.decoding import convert
from ringrift.wire.join import Timing
from ringrift.wire.redaction import REDACTED
from ringrift.wire.text import escape_controls

MAX_VOTERS: Final = 7
MAX_PORT_OFFSET: Final = 50_000
MAX_ECHOED_CHARS: Final = 80
ADJACENT_ROOT_KEY: Final = "ringrift-root.pem"
"""A root key with this name beside the inventory is used, if it exists."""

# Neither may start with a hyphen or hold shell syntax, because a ProxyCommand expands them.
_ADDRESS = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*|[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*")
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]*")
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

Table = dict[str, object]


class InventoryError(UserError, ValueError):
    """An inventory is invalid. Each line of the message names a host and a field."""


class HostSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A host in the inventory.

    Attributes:
        name: The name of the host and of its cluster member.
        address: The host name, IP address or `~/.ssh/config` alias to connect to.
        user: The SSH user, which also runs the node.
        port: The SSH port.
        identity_file: The SSH private key on the operator's machine.
        role: The role with which the host joins.
        profile: A built-in profile, or a profile's path on the host.
        data: The data directory. By default, that of an existing member, or a new one.
        install_dir: The directory for releases.
        service: The scope of the systemd service.
        port_offset: The node's `--port-offset`.
        env: The node's environment variables, including those that stand for `settings`.
        install_env: Environment variables for uv and pip.
    """

    name: str
    address: str
    user: str | None = None
    port: int | None = None
    identity_file: Annotated[str, IsPath()] | None = None
    role: Literal["voter", "node"] = "node"
    profile: str | None = None
    data: str | None = None
    install_dir: str = "~/.local/opt/ringrift"
    service: Literal["system", "user"] = "system"
    port_offset: int = 0
    env: dict[str, str] = msgspec.field(default_factory=dict[str, str])
    install_env: dict[str, str] = msgspec.field(default_factory=dict[str, str])


@dataclass(frozen=True, slots=True)
class Inventory:
    """A valid inventory. `root_key` is a file on the operator's machine."""

    hosts: tuple[HostSpec, ...]
    timing: Timing
    root_key: Path


_TABLE_FIELDS: Final = ("settings", "env", "install_env")
_HOST_FIELDS: Final = (*HostSpec.__struct_fields__[1:], "settings")
_CHOICES: Final = {"role": ("voter", "node"), "service": ("system", "user")}
_RANGES: Final = {"port": (1, 65_535), "port_offset": (0, MAX_PORT_OFFSET)}


class _FieldError(ValueError):
    def __init__(self, field: str, problem: str) -> None:
        super().__init__(f"field {field}: {problem}")


def build_inventory(document: Mapping[str, object], file: Path) -> Inventory:
    """Validate a parsed inventory.

    Args:
        document: The tables `cluster`, `defaults` and `hosts`.
        file: The inventory's location, at which paths on the operator's machine start.

    Raises:
        InventoryError: Lists the first mistake of each host.
    """
    try:
        _reject_unknown(document, ("cluster", "defaults", "hosts"))
        timing, root_key = _read_cluster(_require_table("cluster", document.get("cluster", {})))
        defaults = _require_table("defaults", document.get("defaults", {}))
        _reject_unknown(defaults, _HOST_FIELDS, "defaults.")
        entries = _require_table("hosts", document.get("hosts", {}))
    except _FieldError as error:
        raise InventoryError(str(error)) from None
    hosts, errors = list[HostSpec](), list[str]()
    for name, entry in entries.items():
        try:
            hosts.append(_build_host(name, defaults, _require_table("hosts", entry)))
        except _FieldError as error:
            errors.append(f"host {quote(name)}, {error}")
    if errors := errors or _find_conflicts(hosts):
        raise InventoryError("\n".join(errors))
    try:
        resolved = tuple(resolve_fields(host, file) for host in hosts)
        return Inventory(resolved, timing, _locate_root_key(root_key, file))
    except (OSError, RuntimeError) as error:
        raise InventoryError(str(error)) from None


def _locate_root_key(configured: str | None, file: Path) -> Path:
    """Return the root key's path. The default is not beside the inventory, often in a checkout."""
    path = Path(resolve_path(configured or ADJACENT_ROOT_KEY, file))
    if configured is not None or os.path.lexists(path):
        return path
    name = hashlib.sha256(os.fsencode(os.path.realpath(file))).hexdigest()[:12]
    return find_config_directory() / f"fleet-{name}.pem"


def describe_settings(host: HostSpec) -> dict[str, str]:
    """Return the settings that the inventory gives a host, without secrets."""
    values = redact_settings(_load_node_settings(host, host.env))
    described: dict[str, str] = {}
    for section, field in (SETTINGS[name] for name in host.env if name in SETTINGS):
        name = f"{section}.{field}"
        # A command line or a backup's URL may hold credentials.
        is_secret = name in ("worker.command", "backup.to")
        described[name] = REDACTED if is_secret else _format_value(values[name])
    return dict(sorted(described.items()))


def _format_value(value: object) -> str:
    if isinstance(value, list | tuple):
        return ",".join(map(str, cast("list[object]", value))) or "(none)"
    return str(value).lower() if isinstance(value, bool) else str(value)


def quote(value: object) -> str:
    """Format a value from the inventory for a message."""
    if isinstance(value, dict | list):
        return "a table" if isinstance(value, dict) else "a list"
    return repr(value)[:MAX_ECHOED_CHARS]


def _read_cluster(table: Table) -> tuple[Timing, str | None]:
    _reject_unknown(table, ("timing", "root_key"), "cluster.")
    timing = _require_choice("cluster.timing", table.get("timing", "lan"), get_args(Timing))
    root_key = _require_text("cluster.root_key", table["root_key"]) if "root_key" in table else None
    return cast(Timing, timing), root_key


def _build_host(name: str, defaults: Table, entry: Table) -> HostSpec:
    if sanitize_name(name) != name:
        example = sanitize_name(name)
        raise _FieldError("name", f"use up to 48 letters, digits, - and _, as in {example!r}")
    _reject_unknown(entry, _HOST_FIELDS)
    given = {"address": name, **defaults, **entry}
    fields = {
        field: _check_field(field, value)
        for field, value in given.items()
        if field not in _TABLE_FIELDS
    }
    env, install_env = dict[str, str](), dict[str, str]()
    for table in (defaults, entry):
        env |= _read_node_variables(table)
        install_env |= _read_variables("install_env", table)
    host = convert({**fields, "name": name, "env": env, "install_env": install_env}, HostSpec)
    _check_node_settings(host)
    return host


def _check_field(field: str, value: object) -> object:
    if field in _CHOICES:
        return _require_choice(field, value, _CHOICES[field])
    if field in _RANGES:
        low, high = _RANGES[field]
        number = str(value).strip() if isinstance(value, int | str) else ""
        if not (re.fullmatch("[0-9]{1,5}", number) and low <= int(number) <= high):
            raise _FieldError(field, f"expected a number from {low} to {high}, got {quote(value)}")
        return int(number)
    text = _require_text(field, value)
    if field == "address" and not _ADDRESS.fullmatch(text):
        expected = "expected a host name or IP address, without the user and port"
        raise _FieldError(field, f"{expected}, got {quote(text)}")
    if field == "user" and not _USER.fullmatch(text):
        raise _FieldError(field, f"expected a user name, got {quote(text)}")
    is_remote_path = field in ("data", "install_dir") or (field == "profile" and is_path(text))
    if is_remote_path and not text.startswith(("/", "~/")):
        expected = "expected a path on the host that starts with / or ~/"
        raise _FieldError(field, f"{expected}, got {quote(text)}")
    return text


def _read_node_variables(table: Table) -> dict[str, str]:
    settings = _read_settings(table.get("settings", {}))
    variables = _read_variables("env", table)
    if repeated := settings.keys() & variables.keys():
        name = min(repeated)
        setting = ".".join(SETTINGS[name])
        raise _FieldError(f"env.{name}", f"is also set as settings.{setting}; remove one of them")
    return settings | variables


def _read_settings(value: object) -> dict[str, str]:
    """Convert `settings.SECTION.FIELD` values to the variables that override them."""
    env, sections = dict[str, str](), _require_table("settings", value)
    _reject_unknown(sections, SECTIONS, "settings.")
    for section, table in sections.items():
        prefix = variable_name(section, "")
        known = [name.removeprefix(prefix).lower() for name in SETTINGS if name.startswith(prefix)]
        fields = _require_table(f"settings.{section}", table)
        _reject_unknown(fields, known, f"settings.{section}.")
        for field, setting in fields.items():
            items = cast("list[object]", setting) if isinstance(setting, list) else [setting]
            texts = [_format_scalar(f"settings.{section}.{field}", item) for item in items]
            if isinstance(setting, list) and any("," in text for text in texts):
                raise _FieldError(
                    f"settings.{section}.{field}",
                    "an item would be split at its comma; split it, or set it in a profile",
                )
            env[variable_name(section, field)] = ",".join(texts)
    return env


def _read_variables(field: str, entry: Table) -> dict[str, str]:
    variables = _require_table(field, entry.get(field, {}))
    for name in variables:
        if not _VARIABLE.fullmatch(name):
            raise _FieldError(field, f"{quote(name)} is not a valid variable name")
    return {name: _format_scalar(f"{field}.{name}", value) for name, value in variables.items()}


def _format_scalar(field: str, value: object) -> str:
    """Format a variable's value. Errors do not show it, because it may be a secret."""
    if not isinstance(value, str | int | float):
        raise _FieldError(field, "expected a string, a number, true or false")
    text = str(value).lower() if isinstance(value, bool) else str(value)
    if escape_controls(text) != text:
        raise _FieldError(field, "contains a control character or invalid UTF-8")
    return text


def _load_node_settings(host: HostSpec, env: Mapping[str, str]) -> Settings:
    """Load the node's settings. A profile that is stored on the host is checked there."""
    profile = "laptop" if host.profile is None or is_path(host.profile) else host.profile
    return load_settings(profile, env)


def _check_node_settings(host: HostSpec) -> None:
    field = "profile"
    try:
        _load_node_settings(host, {})
        field = "settings"
        settings = _load_node_settings(host, host.env)
    except SettingsError as error:
        raise _FieldError(field, str(error)) from None
    if host.role == "voter" and (settings.peers.inbound is False or settings.node.ephemeral):
        raise _FieldError("role", "a voter must accept inbound connections and cannot be ephemeral")


def _find_conflicts(hosts: list[HostSpec]) -> list[str]:
    if not hosts:
        return ["field hosts: no host is listed; add a table such as [hosts.gpu-1]"]
    errors, seen = list[str](), dict[tuple[str, int], str]()
    for host in hosts:
        first = seen.setdefault((host.address.lower(), host.port or 22), host.name)
        if first != host.name:
            errors.append(f"host {host.name!r}, field address: the same as that of {first!r}")
    voters = [host.name for host in hosts if host.role == "voter"]
    if not voters:
        errors.append('field role: no host is a voter; set role = "voter" on three hosts')
    errors += [
        f"host {name!r}, field role: a cluster has at most {MAX_VOTERS} voters"
        for name in voters[MAX_VOTERS:]
    ]
    return errors


def _require_table(field: str, value: object) -> Table:
    if not isinstance(value, dict):
        raise _FieldError(field, "expected a table of fields")
    return cast(Table, value)


def _require_text(field: str, value: object) -> str:
    if not isinstance(value, str) or not value.strip() or escape_controls(value) != value:
        raise _FieldError(field, f"expected one line of text, got {quote(value)}")
    return value.strip()


def _require_choice(field: str, value: object, choices: tuple[str, ...]) -> str:
    choice = normalize_keyword(value) if isinstance(value, str) else ""
    if choice not in choices:
        raise _FieldError(field, f"expected {' or '.join(choices)}, got {quote(value)}")
    return choice


def _reject_unknown(table: Mapping[str, object], known: Iterable[str], prefix: str = "") -> None:
    names = sorted(known)
    for field in table:
        if field not in names:
            close = difflib.get_close_matches(field.lower(), names, n=1)
            hint = f"did you mean {close[0]}?" if close else f"expected one of {', '.join(names)}"
            shown = escape_controls(field[:MAX_ECHOED_CHARS])
            raise _FieldError(f"{prefix}{shown}", f"unknown field; {hint}")
