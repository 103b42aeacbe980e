"""Render a node's systemd unit. Each directive has its own quoting rules (systemd.syntax(7))."""

import re
from itertools import takewhile
from pathlib import Path
from urllib.parse import quote, unquote

from ringrift.base.caches import CACHE_HOME_VARIABLE
from ringrift.deploy.service_spec import START_TIMEOUT_S, STOP_TIMEOUT_S, ServiceError, ServiceSpec

WATCHDOG_TIMEOUT_S = 120
"""Long enough that a one-minute stall of the hosts does not make systemd kill every voter."""
_DATA_KEY = "X-RingriftData"
_PLAIN_WORD = re.compile(r"[A-Za-z0-9_/.,:=+-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


def render_unit(spec: ServiceSpec) -> str:
    """Return the unit file. Raises `ServiceError` if systemd cannot express a value."""
    is_system = spec.scope == "system"
    lines = [
        "# Written by `ringrift service install`. Use `systemctl edit` to override settings.",
        "[Unit]",
        f"Description=RingRift {_describe_task(spec.task) or 'node'}",
        f"{_DATA_KEY}={quote(str(spec.data))}",
        "StartLimitIntervalSec=0",
    ]
    if is_system:
        lines += ["Wants=network-online.target", "After=network-online.target"]
        # CUDA fails on an NVSwitch server until this has started. Elsewhere the line has no effect.
        lines.append("After=nvidia-fabricmanager.service")
        # This directive has no escape for control characters, so use the nearest plain ancestor.
        mount = next(p for p in (spec.data, *spec.data.parents) if not _CONTROL.search(str(p)))
        lines.append(f"RequiresMountsFor={_quote_word(str(mount))}")
    kind = "exec" if spec.task else "notify"  # Only the sentinel notifies systemd.
    lines += ["", "[Service]", f"Type={kind}", f"ExecStart={_format_command(spec.arguments)}"]
    if is_system:
        lines.append(f"User={_format_verbatim(spec.account, 'account name')}")
    if is_system and spec.task:
        # The account may have no home directory. A node then falls back to its data directory.
        lines.append("Environment=" + _quote_word(f"{CACHE_HOME_VARIABLE}={spec.data / 'cache'}"))
    if spec.env_file is not None:
        pattern = re.sub(r"[\\*?\[\]]", r"\\\g<0>", str(spec.env_file))
        lines.append(f"EnvironmentFile={_format_verbatim(pattern, 'environment file path')}")
    lines += [
        f"SyslogIdentifier={spec.name}",
        f"TimeoutStartSec={START_TIMEOUT_S}",
        *([] if spec.task else [f"WatchdogSec={WATCHDOG_TIMEOUT_S}"]),
        "Restart=on-failure",
        "RestartSec=5",
        "# Exit code 2 means that the node cannot run until the cause is fixed.",
        "RestartPreventExitStatus=2",
        "# Only the sentinel receives SIGTERM, so that jobs can save their results.",
        "KillMode=mixed",
        f"TimeoutStopSec={STOP_TIMEOUT_S}",
        "# A job that runs out of memory must not stop the node.",
        "OOMPolicy=continue",
        "",
        "[Install]",
        f"WantedBy={'multi-user' if is_system else 'default'}.target",
    ]
    return "\n".join(lines) + "\n"


def read_data_directory(unit: str) -> Path | None:
    """Return the data directory of a unit from `render_unit`, or None for any other unit."""
    match = re.search(rf"^{_DATA_KEY}=(\S+)", unit, re.MULTILINE)
    return None if match is None else Path(unquote(match[1]))


def _describe_task(task: tuple[str, ...]) -> str:
    """Return the first words of a command, as far as they need no escaping."""
    return " ".join(takewhile(re.compile("[a-z]+").fullmatch, task[:2]))


def _format_command(arguments: list[str]) -> str:
    # systemd rejects quotes, backslashes and control characters in the executable's path, and does
    # not expand `$$` there. Arguments have no such limits.
    if _CONTROL.search(arguments[0]) or re.search(r"""["'\\$]""", arguments[0]):
        arguments = ["/bin/sh", "-c", 'exec "$0" "$@"', *arguments]
    return " ".join(_quote_word(argument.replace("$", "$$")) for argument in arguments)


def _quote_word(text: str) -> str:
    if _PLAIN_WORD.fullmatch(text):
        return text
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return '"' + _CONTROL.sub(lambda match: f"\\x{ord(match[0]):02x}", escaped) + '"'


def _format_verbatim(text: str, description: str) -> str:
    """Format the value of a directive that supports specifiers but no quoting."""
    if _CONTROL.search(text) or text != text.strip() or text.endswith("\\"):
        raise ServiceError(
            f"systemd cannot express the {description} {text!r}. Choose one without control "
            "characters, surrounding spaces or a final backslash"
        )
    return text.replace("%", "%%")
