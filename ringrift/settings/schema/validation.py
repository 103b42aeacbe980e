"""Check the constraints on settings that field types cannot express."""

import re
from collections.abc import Callable
from urllib.parse import urlsplit

from ringrift.base.listen import is_listen_address
from ringrift.settings.schema.factors import parse_factor
from ringrift.settings.schema.sections import (
    AlertsSettings,
    HttpSettings,
    PeersSettings,
    Settings,
    SettingsError,
)
from ringrift.wire.address import parse_address
from ringrift.wire.proxy import parse_proxy

_DOMAIN_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,253}")


def _check_peers(peers: PeersSettings, origin: Callable[..., str]) -> None:
    try:
        for entry in peers.advertise:
            parse_address(entry, peers.port)
    except ValueError as error:
        where = origin("peers", "advertise")
        raise SettingsError(f"{where}: [peers] advertise: {error}") from error
    try:
        parse_proxy(peers.proxy)
    except ValueError as error:
        raise SettingsError(f"{origin('peers', 'proxy')}: [peers] proxy: {error}") from error


def _check_http(http: HttpSettings, origin: Callable[..., str]) -> None:
    if not is_listen_address(http.listen):
        raise SettingsError(
            f"{origin('http', 'listen')}: [http] listen: invalid address {http.listen!r}: expected "
            "an IP address of this machine without a port, or :: or 0.0.0.0 for all addresses"
        )
    for name in http.allowed_hosts:
        if not _DOMAIN_NAME.fullmatch(name):
            raise SettingsError(
                f"{origin('http', 'allowed_hosts')}: [http] allowed_hosts: invalid name "
                f"{name[:80]!r}: expected a name such as gpu-1.example.com, without a port or "
                "wildcards"
            )


def _is_http_url(text: str) -> bool:
    if not (text.isascii() and text.isprintable()) or " " in text:
        return False
    try:
        url = urlsplit(text)
        host = (url.hostname or "").encode("idna")
        return url.scheme in ("http", "https") and bool(host) and url.port != 0
    except ValueError:
        return False


def _check_alerts(alerts: AlertsSettings, origin: Callable[..., str]) -> None:
    url = alerts.webhook_url.strip()
    if alerts.webhook_url and not _is_http_url(url):  # The message must not include the secret.
        raise SettingsError(
            f"{origin('alerts', 'webhook_url')}: [alerts] webhook_url: invalid URL: expected "
            "https://HOST[:PORT]/PATH or http://HOST[:PORT]/PATH, with spaces and non-ASCII "
            "characters percent-encoded"
        )


def validate_settings(settings: Settings, origin: Callable[..., str]) -> None:
    """Check constraints that field types cannot express, raising `SettingsError`.

    `origin(section, *fields)` returns the location to cite in the error.
    """
    tiers = settings.node.memory_tiers
    if list(tiers) != sorted(set(tiers)):
        where = origin("node", "memory_tiers")
        raise SettingsError(f"{where}: [node] memory_tiers: must be strictly increasing")
    if settings.http.port == settings.http.sentinel_port:
        where = origin("http", "sentinel_port", "port")
        raise SettingsError(f"{where}: [http] sentinel_port: must differ from port")
    http = settings.http
    if http.probe_port in (http.port, http.sentinel_port, settings.peers.port):
        where = origin("http", "probe_port")
        raise SettingsError(f"{where}: [http] probe_port: must differ from the node's other ports")
    if settings.peers.port in (settings.http.port, settings.http.sentinel_port):
        where = origin("peers", "port")
        raise SettingsError(f"{where}: [peers] port: must differ from the [http] ports")
    _check_http(http, origin)
    _check_peers(settings.peers, origin)
    _check_alerts(settings.alerts, origin)
    pipeline = settings.pipeline
    # Smaller values are only capped, so that lowering a budget alone does not invalidate a profile.
    for kind, tolerated in (("full", 32), ("cheap", 8)):
        root_moves: int = getattr(pipeline, f"{kind}_root_moves")
        if root_moves > max(tolerated, getattr(pipeline, f"{kind}_simulations")):
            where = origin("pipeline", f"{kind}_root_moves", f"{kind}_simulations")
            raise SettingsError(
                f"{where}: [pipeline] {kind}_root_moves: must not exceed {kind}_simulations"
            )

    if bool(pipeline.opponent) != (pipeline.opponent_share > 0):
        where = origin("pipeline", "opponent", "opponent_share")
        raise SettingsError(
            f"{where}: [pipeline] opponent and opponent_share must be set together, as in "
            "pipeline.opponent=heuristic-2 pipeline.opponent_share=0.1, or cleared together"
        )

    def parse_config_names(field: str) -> tuple[str, ...]:
        try:
            return tuple(parse_factor(item)[0] for item in getattr(pipeline, field))
        except ValueError as error:
            where = origin("pipeline", field)
            raise SettingsError(f"{where}: [pipeline] {field}: {error}") from error

    for section, field, names in (
        ("pipeline", "configs", pipeline.configs),
        ("pipeline", "priorities", parse_config_names("priorities")),
        ("pipeline", "simulation_factors", parse_config_names("simulation_factors")),
        ("worker", "kinds", settings.worker.kinds),
    ):
        repeated = [name for name in names if names.count(name) > 1]
        if repeated:
            where = origin(section, field)
            raise SettingsError(f"{where}: [{section}] {field}: lists {repeated[0]} more than once")
