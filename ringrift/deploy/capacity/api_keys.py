"""Read API keys from the environment or from files."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from ringrift.base.bounded import KIB
from ringrift.base.errors import UserError
from ringrift.base.paths import expand_home
from ringrift.base.text import read_text

KEY_VARIABLES: Final = {
    "dstack": "DSTACK_TOKEN",
    "lambda": "LAMBDA_API_KEY",
    "runpod": "RUNPOD_API_KEY",
    "vast": "VAST_API_KEY",
}
MAX_KEY_BYTES: Final = 8 * KIB


class ApiKeyError(UserError, ValueError):
    """An API key is missing, unreadable or malformed. The message never contains the key."""


def read_api_key(service: str, env: Mapping[str, str]) -> str | None:
    """Return the key in a service's variable or in the file that `VARIABLE_FILE` names.

    Returns None if neither is set. Raises `ApiKeyError`.
    """
    source = KEY_VARIABLES[service]
    key, path = env.get(source), env.get(f"{source}_FILE")
    if key and path:
        raise ApiKeyError(f"Set either {source} or {source}_FILE, not both")
    if path:
        source = f"the file that {source}_FILE names"  # The variable may hold the key by mistake.
        try:
            key = read_text(Path(expand_home(path)), MAX_KEY_BYTES)
        except OSError as error:
            raise ApiKeyError(f"Cannot read {source}: {error.strerror}") from None
    elif not key:
        return None
    if not re.fullmatch(r"[!-~]+", key.strip()):
        raise ApiKeyError(f"Invalid API key in {source}: expected only the key, on one line")
    return key.strip()
