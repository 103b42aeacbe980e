"""Convert the previous system's `distributed_hosts.yaml` to an inventory."""

import re
from collections import defaultdict
from dataclasses import dataclass
from typing import Any, Final, cast

import yaml

from ringrift.deploy.inventory import InventoryError, Table, quote
from ringrift.wire.work_kinds import WORK_KINDS

SSH_FIELDS: Final = {"ssh_user": "user", "ssh_port": "port", "ssh_key": "identity_file"}
INSTANCE_FIELDS: Final = {
    "vast_instance_id": "vast",
    "runpod_id": "runpod",
    "lambda_instance_id": "lambda",
}
INACTIVE_STATUSES: Final = ("retired", "terminated", "disabled", "proxy_only")
ACTIVE_STATUSES: Final = ("ready", "active", "online")
_KINDS_BY_ROLE_WORD: Final[dict[str, tuple[bool, bool]]] = {
    "coordinator": (False, False),
    "training": (True, True),
    "backbone": (True, True),
    "selfplay": (True, False),
}
"""Whether a host plays and trains, by the first of these words that is in its role.

Real inventories combine them freely, as in `gpu_selfplay_primary` or `gpu_training_selfplay`.
"""
MAX_PORT: Final = 65_535
_SEPARATOR: Final = re.compile(r"^[ \u00a0]+|(?<=[:-])\u00a0", re.MULTILINE)
_TEXT_TAG: Final = "tag:yaml.org,2002:str"


@dataclass(frozen=True, slots=True)
class Conversion:
    """An inventory document, and messages about the hosts and fields that it leaves out."""

    document: Table
    notes: list[str]


class _Loader(yaml.SafeLoader):
    """A loader that keeps names and numbers as written, and rejects repeated keys.

    PyYAML would read the host `010` as 8 and the host `no` as False, and keep only the last of two
    equal keys.
    """

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        seen = set[str]()
        for key, value in node.value:
            if isinstance(key, yaml.ScalarNode) and key.value != "<<":
                if key.value in seen:
                    line = key.start_mark.line + 1
                    raise InventoryError(f"line {line}: {quote(key.value)} is listed twice")
                seen.add(key.value)
                key.tag = _TEXT_TAG
                if key.value == "p2p_voters" and isinstance(value, yaml.SequenceNode):
                    _mark_as_text(value)
        return super().construct_mapping(node, deep)

    def construct_number(self, node: yaml.ScalarNode) -> int | str:
        """Convert only plain decimal integers. YAML 1.1 reads `022` as octal and `1:30` as 90."""
        text = str(node.value)
        return int(text) if re.fullmatch("0|[1-9][0-9]{0,18}", text) else text


_Loader.add_constructor("tag:yaml.org,2002:int", _Loader.construct_number)
_Loader.add_constructor("tag:yaml.org,2002:float", _Loader.construct_number)


def _mark_as_text(names: yaml.SequenceNode) -> None:
    for name in names.value:
        if isinstance(name, yaml.ScalarNode):
            name.tag = _TEXT_TAG


def convert_legacy(text: str) -> Conversion:
    """Parse and convert a legacy inventory. Raises `InventoryError`."""
    # YAML would take a no-break space in an indent or after `key:` as part of a name.
    text = _SEPARATOR.sub(lambda match: " " * len(match[0]), text)
    try:
        top = _copy_table(yaml.load(text, _Loader), "the file")
    except InventoryError:
        raise
    except yaml.MarkedYAMLError as error:
        line = "" if error.problem_mark is None else f"line {error.problem_mark.line + 1}: "
        raise InventoryError(f"{line}invalid YAML: {error.problem}") from None
    except (yaml.YAMLError, RecursionError, ValueError) as error:
        raise InventoryError(f"invalid YAML: {error}") from None
    entries = _copy_table(top.pop("hosts", None), "field hosts")
    voters = _read_voters(top.pop("p2p_voters", None))
    hosts, notes, ignored = Table(), list[str](), set[str]()
    for name, entry in entries.items():
        fields = _copy_table(entry, f"host {quote(name)}")
        status = fields.get("status")
        if reason := _pop_skip_reason(name, fields):
            notes.append(f"Skipped host {name}: {reason}.")
            continue
        if status is not None and str(status).lower() not in ACTIVE_STATUSES:
            notes.append(f"Host {name}: unknown status {quote(status)}; it is deployed anyway.")
        hosts[name] = _convert_host(name, fields, notes, is_voter=name in voters)
        ignored.update(fields)
    if top:
        notes.append(f"Ignored sections: {', '.join(sorted(top))}.")
    if ignored:
        notes.append(f"Ignored host fields: {', '.join(sorted(ignored))}.")
    if unknown := [name for name in voters if name not in entries]:
        notes.append(f"Ignored p2p_voters that are not under hosts: {', '.join(unknown)}.")
    # The previous system's clusters span providers.
    return Conversion({"cluster": {"timing": "wan"}, "hosts": hosts}, notes)


def rename_fields(message: str) -> str:
    """Replace the field names in a validation error with those of the legacy file."""
    message = message.replace('set role = "voter" on three hosts', "list three of the hosts")
    names = {new: old for old, new in SSH_FIELDS.items()}
    for new, old in {**names, "address": "ssh_host", "role": "p2p_voters"}.items():
        message = message.replace(f"field {new}:", f"field {old}:")
    return message


def _read_voters(value: object) -> list[str]:
    if not isinstance(value, list | None):
        raise InventoryError(f"field p2p_voters: expected a list of hosts, got {quote(value)}")
    names = cast("list[object]", value or [])
    return [name if isinstance(name, str) else quote(name) for name in names]


def _pop_skip_reason(name: str, fields: Table) -> str | None:
    status = fields.pop("status", None)
    if isinstance(status, str) and status.lower() in INACTIVE_STATUSES:
        return f"its status is {status}"
    if _pop_flag(name, fields, "p2p_enabled") is False:
        return "p2p_enabled is false"
    return "it is a proxy" if fields.get("role") == "proxy" else None


def _convert_host(name: str, fields: Table, notes: list[str], *, is_voter: bool) -> Table:
    """Convert a host, removing the fields that are used from `fields` and adding to `notes`."""
    host: Table = {"role": "voter" if is_voter else "node"}
    address = fields.pop("ssh_host", None) or fields.pop("tailscale_ip", None)
    if address is None:
        raise InventoryError(f"host {quote(name)}, field ssh_host: is missing")
    host["address"] = address
    for old, new in SSH_FIELDS.items():
        if (value := fields.pop(old, None)) is not None:
            host[new] = value
    settings = defaultdict[str, Table](Table)
    if any([_pop_flag(name, fields, "nat_blocked"), _pop_flag(name, fields, "force_relay_mode")]):
        settings["peers"]["inbound"] = False
    if _pop_flag(name, fields, "is_ephemeral"):
        settings["node"]["ephemeral"] = True
    for old, provider in INSTANCE_FIELDS.items():
        if (instance := fields.pop(old, None)) is not None:
            settings["node"] |= {"instance_id": instance, "provider": provider}
    if (proxy := _pop_proxy(name, fields, notes)) is not None:
        settings["peers"]["proxy"] = proxy
    if (kinds := _pop_work_kinds(name, fields, notes)) != list(WORK_KINDS):
        settings["worker"]["kinds"] = kinds
    return {**host, "settings": dict(settings)}


def _pop_proxy(name: str, fields: Table, notes: list[str]) -> str | None:
    """Return the proxy of a host that runs Tailscale in userspace mode."""
    is_userspace = _pop_flag(name, fields, "needs_userspace_tailscale")
    port = fields.pop("socks5_port", None)
    if port is None:
        if is_userspace:
            notes.append(f"Host {name}: without socks5_port, it gets no proxy for Tailscale.")
        return None
    if not re.fullmatch("[0-9]{1,5}", str(port)) or not 0 < int(str(port)) <= MAX_PORT:
        expected = f"expected a number from 1 to {MAX_PORT}, got {quote(port)}"
        raise InventoryError(f"host {quote(name)}, field socks5_port: {expected}")
    if is_userspace is False:
        notes.append(f"Host {name}: it gets no proxy, because needs_userspace_tailscale is false.")
        return None
    return f"socks5://localhost:{port}"


def _pop_work_kinds(name: str, fields: Table, notes: list[str]) -> list[str]:
    """Return the kinds of work that the host runs. Its flags override its role."""
    role = fields.pop("role", None)
    words = re.split("[^a-z]+", str(role).lower())
    word = next((word for word in _KINDS_BY_ROLE_WORD if word in words), None)
    if role is not None and word is None:
        notes.append(f"Host {name}: unknown role {quote(role)}; it does not limit the host's jobs.")
    plays, trains = _KINDS_BY_ROLE_WORD.get(word or "", (True, True))

    def pop_switch(field: str, default: bool) -> bool:
        value = _pop_flag(name, fields, field)
        return default if value is None else value

    plays = pop_switch("selfplay_enabled", plays)
    trains = pop_switch("training_enabled", trains)
    evaluates = pop_switch("evaluation_enabled", pop_switch("gauntlet_enabled", plays or trains))
    enabled = {"selfplay": plays, "training": trains, "evaluation": evaluates}
    return [kind for kind in WORK_KINDS if enabled[kind]]


def _pop_flag(name: str, fields: Table, field: str) -> bool | None:
    value = fields.pop(field, None)
    if not isinstance(value, bool | None):
        expected = f"expected true or false, got {quote(value)}"
        raise InventoryError(f"host {quote(name)}, field {field}: {expected}")
    return value


def _copy_table(value: object, label: str) -> Table:
    if not isinstance(value, dict):
        raise InventoryError(f"{label}: expected a mapping of names to values")
    return {str(key): item for key, item in cast("dict[object, object]", value).items()}
