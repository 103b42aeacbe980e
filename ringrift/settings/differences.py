"""List and compare settings by their `section.field` names."""

from collections.abc import Mapping
from typing import Final, cast

import msgspec

from ringrift.settings.schema import SECTIONS, Settings

DEFAULTS: Final = Settings(profile="")
RECIPE_SECTIONS: Final = ("pipeline", "promotion")
"""The sections that determine what a cluster learns."""


def list_values(settings: Settings) -> dict[str, object]:
    """Return every value as JSON would decode it, including secrets."""
    return {
        f"{section}.{field}": value
        for section in SECTIONS
        for field, value in _to_json_types(getattr(settings, section)).items()
    }


def _to_json_types(section: object) -> dict[str, object]:
    return msgspec.json.decode(msgspec.json.encode(section))


def list_recipe(settings: Settings) -> dict[str, object]:
    """Return the values in `RECIPE_SECTIONS`."""
    values = list_values(settings).items()
    return {name: value for name, value in values if name.partition(".")[0] in RECIPE_SECTIONS}


def subtract_values(values: Mapping[str, object], base: Mapping[str, object]) -> dict[str, object]:
    """Return the entries of `values` that `base` does not have."""
    return {name: value for name, value in values.items() if base.get(name) != value}


def list_differences(settings: Settings, base: Settings = DEFAULTS) -> dict[str, object]:
    """Return the values of `settings` that differ from those of `base`."""
    return subtract_values(list_values(settings), list_values(base))


def format_assignments(values: Mapping[str, object]) -> str:
    """Format values as the arguments that would set them."""
    return " ".join(f"{name}={_format_value(value)}" for name, value in values.items())


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(_format_value, cast("list[object]", value)))
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()
