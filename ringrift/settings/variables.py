"""Classify ``RINGRIFT_*`` environment variables as settings, old names, misspellings or unknown.

The previous system and other software use the prefix too, so only a likely misspelling is an error.
Messages never include the value of an unknown variable, which may be a secret.
"""

import difflib
import re
from collections import defaultdict
from collections.abc import Mapping

from ringrift.engine.compiler.mode import STOCK_NUMBA_VARIABLE, uses_stock_numba
from ringrift.settings.legacy_variables import find_replacement
from ringrift.settings.schema import SECTIONS, SettingsError
from ringrift.wire.setting_names import get_state_key
from ringrift.wire.text import printable

ENV_PREFIX = "RINGRIFT_"
SERVE_TOKEN_VARIABLE = "RINGRIFT_SERVE_TOKEN"


def variable_name(section: str, field: str) -> str:
    """Return the name of the environment variable that overrides a field."""
    return f"{ENV_PREFIX}{section}_{field}".upper()


SETTINGS = {
    variable_name(section, name): (section, field)
    for section, kind in SECTIONS.items()
    for field in kind.__struct_fields__
    for name in (field, get_state_key(f"{section}.{field}").partition(".")[2])
}
"""The section and field of each variable, including the variables of former names."""
PUBLIC = (*SETTINGS, "RINGRIFT_JOIN_TOKEN", SERVE_TOKEN_VARIABLE, STOCK_NUMBA_VARIABLE)
INTERNAL = ("RINGRIFT_PROCESS_GROUP",)
"""Variables that ringrift sets for its own subprocesses."""
LONG_NAME_LETTERS = 14
"""A misspelling differs by one letter, or by two in a name of at least this length."""

_SERVICE_NAME = re.compile(
    r".*_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)"
)
_SERVICE_URL = re.compile(r"(tcp|udp|sctp)://.+:\d+")


def find_setting_variables(env: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return the section and field of each variable in `env` that overrides a setting.

    Raises:
        SettingsError: A variable is a likely misspelling, or a setting is set under both names.
        UserError: `RINGRIFT_STOCK_NUMBA` is invalid, which would make every job fail.
    """
    uses_stock_numba(env)
    for name in _find_unknown_names(env):
        if find_replacement(name.removeprefix(ENV_PREFIX)) is not None:
            continue
        closest = min(PUBLIC, key=lambda known, name=name: _compute_name_distance(name, known))
        if _compute_name_distance(name, closest) <= (
            2 if len(_normalize_name(closest)) >= LONG_NAME_LETTERS else 1
        ):
            raise SettingsError(f"unknown variable {printable(name)}; did you mean {closest}?")
    names: dict[tuple[str, str], str] = {}
    for name in sorted(env):
        if name in SETTINGS and not _is_service_link(name, env[name]):
            first = names.setdefault(SETTINGS[name], name)
            if first != name:
                raise SettingsError(f"{first} and {name} are the same setting; remove one of them")
    return {name: setting for setting, name in names.items()}


def list_variable_warnings(env: Mapping[str, str]) -> list[str]:
    """Return warnings that name the ``RINGRIFT_*`` variables that have no effect."""
    warnings: list[str] = []
    legacy_names = defaultdict[str, list[str]](list)
    for name in _find_unknown_names(env):
        if (advice := find_replacement(name.removeprefix(ENV_PREFIX))) is not None:
            legacy_names[advice].append(name)
        else:
            warnings.append(f"Ignoring unknown variable {name}; {_suggest_fix(name)}")
    warnings += [
        f"Ignoring {', '.join(names)} from the previous system. {advice}"
        for advice, names in legacy_names.items()
    ]
    if links := [name for name in sorted(env) if _is_service_link(name, env[name])]:
        warnings.append(f"Ignoring Kubernetes service variables: {', '.join(links)}.")
    return [printable(warning) for warning in warnings]


def explain_unused_variables(env: Mapping[str, str], command: str) -> str | None:
    """Return a warning if training settings are set for a command that takes only options."""
    names = [name for name in sorted(env) if SETTINGS.get(name, ("",))[0] == "pipeline"]
    if not names:
        return None
    return f"Ignoring {', '.join(names)}, because `ringrift {command}` takes only its options."


def _find_unknown_names(env: Mapping[str, str]) -> list[str]:
    return [
        name
        for name in sorted(env.keys() - {*PUBLIC, *INTERNAL})
        if name.startswith(ENV_PREFIX) and not _is_service_link(name, env[name])
    ]


def _is_service_link(name: str, value: str) -> bool:
    """Return whether Kubernetes injected this variable for a Service named `ringrift[-*]`."""
    if not name.startswith(ENV_PREFIX):
        return False
    # A Service named ringrift-http sets RINGRIFT_HTTP_PORT. Only the value distinguishes the two.
    is_url = name.endswith("_PORT") and _SERVICE_URL.fullmatch(value)
    return bool(is_url or _SERVICE_NAME.fullmatch(name))


def _suggest_fix(name: str) -> str:
    matches = [known for known in PUBLIC if known.endswith(f"_{name.removeprefix(ENV_PREFIX)}")]
    matches = matches or difflib.get_close_matches(name, PUBLIC, n=1, cutoff=0.85)
    if matches:
        return f"did you mean {' or '.join(matches)}?"
    return "it is not a setting. See docs/reference/settings.md."


def _normalize_name(name: str) -> str:
    return name.removeprefix(ENV_PREFIX).replace("_", "").upper()


def _compute_name_distance(first: str, second: str) -> int:
    """Count the unmatched letters of the longer name, ignoring case and underscores."""
    first, second = _normalize_name(first), _normalize_name(second)
    blocks = difflib.SequenceMatcher(None, first, second).get_matching_blocks()
    return max(len(first), len(second)) - sum(block.size for block in blocks)
