"""Convert cluster setting values between JSON and the text that users read and type."""

from typing import Final, cast

import msgspec

from ringrift.present import text
from ringrift.wire.views import FROM_PROFILE, SettingView

_DECODE_ERRORS: Final = (msgspec.DecodeError, RecursionError)


def format_value(value: str | None) -> str:
    """Format a JSON value without quotes or brackets."""
    if value is None:
        return text.UNKNOWN
    if value == FROM_PROFILE:
        return "(profile)"
    try:
        decoded = msgspec.json.decode(value)
    except _DECODE_ERRORS:
        return value
    if isinstance(decoded, list):
        return ", ".join(map(str, cast("list[object]", decoded)))
    return decoded if isinstance(decoded, str) else value


def parse_value(typed: str, current: str) -> str:
    """Convert typed text to JSON, for the node to validate.

    Text that is not JSON becomes a string or, if `current` is a list, comma-separated strings.
    """
    try:
        value = msgspec.json.decode(typed)
    except _DECODE_ERRORS:
        words = [word.strip() for word in typed.split(",") if word.strip()]
        value = words if current.startswith("[") else typed.strip()
    return msgspec.json.encode(value).decode()


def describe_setting(setting: SettingView) -> str:
    """Describe a setting's purpose, default and range."""
    default = "" if setting.default is None else f"default {format_value(setting.default)}"
    meaning = setting.meaning or "This node's version does not describe its settings."
    return " · ".join(filter(None, (meaning, default, setting.bounds)))
