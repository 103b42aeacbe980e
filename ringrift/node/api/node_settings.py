"""List a node's own settings for display to any client, without secrets."""

from msgspec.structs import asdict

from ringrift.cluster.pipeline.shared import SHARED_SECTIONS
from ringrift.settings.schema import SECTIONS, Settings

HIDDEN = "(set)"
PUBLIC_TEXT_SETTINGS = frozenset(
    {
        "discovery.interfaces",
        "discovery.seeds",
        "http.allowed_hosts",
        "http.listen",
        "http.probe_listen",
        "node.instance_id",
        "node.log_level",
        "node.name",
        "peers.advertise",
        "peers.listen",
        "worker.kinds",
    }
)
"""The text settings that are shown. Others, such as URLs and commands, may contain credentials."""


def list_changed_settings(settings: Settings) -> dict[str, str]:
    """Return the node-level settings that differ from their defaults, by display name."""
    changed: dict[str, str] = {}
    for section, kind in SECTIONS.items():
        if section in SHARED_SECTIONS:
            continue
        defaults = asdict(kind())
        for field, value in asdict(getattr(settings, section)).items():
            if value != defaults[field]:
                name = f"{section}.{field}"
                changed[name] = _format_value(name, value)
    return changed


def _format_value(name: str, value: float | str | tuple[float | str, ...]) -> str:
    parts = value if isinstance(value, tuple) else (value,)
    if name not in PUBLIC_TEXT_SETTINGS and any(isinstance(part, str) for part in parts):
        return HIDDEN
    if isinstance(value, bool):
        return str(value).lower()
    return ", ".join(map(str, parts)) or "(none)"
