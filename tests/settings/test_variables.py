"""Unknown variables produce warnings; only misspellings are rejected."""

import pytest

from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError
from ringrift.settings.variables import list_variable_warnings


@pytest.mark.parametrize("suffix", ["", "_NODE", "_PEERS", "_PEER", "_HTTP", "_HTTP_SENTINEL"])
def test_kubernetes_service_variables_do_not_change_settings(suffix: str) -> None:
    injected = {
        "SERVICE_HOST": "127.0.0.1",
        "SERVICE_PORT": "80",
        "SERVICE_PORT_PEERS": "80",
        "PORT": "tcp://[::1]:80",
        "PORT_80_TCP": "tcp://127.0.0.1:80",
        "PORT_80_TCP_PROTO": "tcp",
        "PORT_80_TCP_PORT": "80",
        "PORT_80_UDP_ADDR": "127.0.0.1",
    }
    env = {f"RINGRIFT{suffix}_{name}": value for name, value in injected.items()}
    assert load_settings("laptop", env) == load_settings("laptop", {})
    (warning,) = list_variable_warnings(env)
    assert all(name in warning for name in env)


@pytest.mark.parametrize(
    "name",
    [
        "TOKEN",
        "HOME",
        "VERSION",
        "NODE_IP",
        "NODE_ID",
        "HTTP_HOST",
        "BACKUP_TOKEN",
        "WORKER_ID",
        "",
    ],
)
def test_unknown_variable_warning_omits_value(name: str) -> None:
    env = {f"RINGRIFT_{name}": "secret"}
    assert load_settings("laptop", env) == load_settings("laptop", {})
    (warning,) = list_variable_warnings(env)
    assert f"RINGRIFT_{name}" in warning
    assert "secret" not in warning


@pytest.mark.parametrize(
    ("name", "intended"),
    [
        ("HTTP_PROT", "HTTP_PORT"),
        ("WORKER_SLOT", "WORKER_SLOTS"),
        ("worker__slots", "WORKER_SLOTS"),
        ("PEER_LISTEN", "PEERS_LISTEN"),
        ("PIPLINE_LERNING_RATE", "PIPELINE_LEARNING_RATE"),
        ("JOIN_TOKN", "JOIN_TOKEN"),
    ],
)
def test_misspelled_variable_is_rejected(name: str, intended: str) -> None:
    with pytest.raises(SettingsError, match=f"RINGRIFT_{intended}") as raised:
        load_settings("laptop", {f"RINGRIFT_{name}": "secret"})
    assert "secret" not in str(raised.value)


def test_known_variables_do_not_warn() -> None:
    env = {"RINGRIFT_JOIN_TOKEN": "secret", "RINGRIFT_HTTP_PORT": "9000", "DB_SERVICE_HOST": "db"}
    assert load_settings("laptop", env).http.port == 9000
    assert list_variable_warnings(env) == []
