"""Find the proxy for commands that connect to another machine."""

import os

from ringrift.wire.proxy import Proxy, parse_proxy

VARIABLE = "RINGRIFT_PEERS_PROXY"


def resolve_proxy(profile: str) -> Proxy | None:
    """Return `peers.proxy` from the environment or the profile. Exit with code 2 if invalid."""
    from ringrift.cli.target import fail
    from ringrift.node.runtime.profile import is_path, load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        if VARIABLE in os.environ:
            return parse_proxy(os.environ[VARIABLE])
        # Built-in profiles never set a proxy, so only profile files need to be loaded.
        return parse_proxy(load_settings(profile, {}).peers.proxy) if is_path(profile) else None
    except SettingsError as error:
        fail(str(error), 2)
    except ValueError as error:
        fail(f"{VARIABLE}: {error}", 2)
