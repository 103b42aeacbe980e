"""Convert the previous system's `distributed_hosts.yaml` to an inventory."""

import re
from collections import defaultdict
from dataclasses import dataclass
from typing import Any, Final, cast

import yaml

from ringrift.deploy.inventory import InventoryError, Table, quote

SSH_FIELDS: Final = {"ssh_user": "user", "ssh_port": "port", "ssh_key": "identity_file"}
INSTANCE_FIELDS: Final = {
    "vast_instance_id": "vast",
    "runpod_id": "runpod",
    "lambda_instance_id": "lambda",
}
INACTIVE_STATUSES: Final = ("retired", "terminated", "disabled", "proxy_only")
ROLES_WITHOUT_JOBS: Final = ("coordinator",)
SELFPLAY_ROLES: Final = ("gpu_selfplay", "cpu_selfplay")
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
        if reason := _pop_skip_reason(name, fields):
            notes.append(f"Skipped host {name}: {reason}.")
            continue
        hosts[name] = _convert_host(name, fields, is_voter=name in voters)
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


def _convert_host(name: str, fields: Table, *, is_voter: bool) -> Table:
    """Convert a host, removing the fields that are used from `fields`."""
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
    if (kinds := _pop_work_kinds(name, fields)) is not None:
        settings["worker"]["kinds"] = kinds
    return {**host, "settings": dict(settings)}


def _pop_work_kinds(name: str, fields: Table) -> list[str] | None:
    """Return the kinds of work that the host runs, or None for all kinds."""
    role = fields.pop("role", None)
    runs_jobs = role not in ROLES_WITHOUT_JOBS
    plays = _pop_flag(name, fields, "selfplay_enabled")
    trains = _pop_flag(name, fields, "training_enabled")
    plays = runs_jobs if plays is None else plays
    trains = runs_jobs and role not in SELFPLAY_ROLES if trains is None else trains
    if plays and trains:
        return None
    return ["selfplay", "evaluation"] if plays else ["training", "evaluation"] if trains else []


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
