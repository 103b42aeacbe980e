"""Reading inventories. No test here runs ssh."""

import json
from pathlib import Path

import pytest

from ringrift.base.paths import find_config_directory
from ringrift.deploy.inventory import InventoryError, describe_settings
from ringrift.deploy.inventory_file import load_inventory

LEGACY = Path(__file__).with_name("legacy_hosts.yaml")
VALID = """
[defaults]
user = "ops"
settings.worker.slots = 2
env.TOKEN = "secret"

[hosts.one]
role = "voter"

[hosts.two]
address = "two.invalid"
"""


def load(tmp_path: Path, content: str | bytes, name: str = "hosts.toml"):
    path = tmp_path / name
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return load_inventory(path, print)


def test_host_fields_override_defaults(tmp_path: Path) -> None:
    extra = 'identity_file = "keys/two"\nsettings.worker.kinds = ["selfplay", "training"]\n'
    inventory = load(tmp_path, VALID + extra + 'env.RINGRIFT_WORKER_SLOTS = 3\nport = "2222"')
    one, two = inventory.hosts
    assert (one.address, one.user, one.role, two.role, two.port) == (
        *("one", "ops", "voter", "node"),
        2222,
    )
    assert one.env == {"RINGRIFT_WORKER_SLOTS": "2", "TOKEN": "secret"}
    assert two.env == {
        "RINGRIFT_WORKER_SLOTS": "3",
        "RINGRIFT_WORKER_KINDS": "selfplay,training",
        "TOKEN": "secret",
    }
    assert two.identity_file == str(tmp_path / "keys/two")
    assert inventory.root_key.parent == find_config_directory()
    (tmp_path / "ringrift-root.pem").touch()
    assert load(tmp_path, VALID).root_key == tmp_path / "ringrift-root.pem"


def test_unknown_variable_is_named_once(tmp_path: Path, capsys) -> None:
    load(tmp_path, VALID.replace("env.TOKEN", "env.RINGRIFT_COLOR"))
    output = capsys.readouterr().out
    assert output.count("Ignoring unknown variable RINGRIFT_COLOR") == 1 and "secret" not in output


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_windows_files_are_read(tmp_path: Path, encoding: str) -> None:
    assert load(tmp_path, VALID.replace("\n", "\r\n").encode(encoding)) == load(tmp_path, VALID)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("line", "field"),
    [
        ('address = "-oProxyCommand=x"', "address"),
        ('address = "ops@three.invalid"', "address"),
        ('address = "three.invalid:22"', "address"),
        ('address = "TWO.invalid"', "address"),
        ('adress = "three"', "adress"),
        ('user = "$(id)"', "user"),
        ("port = 70000", "port"),
        ("port = true", "port"),
        ('role = "leader"', "role"),
        ('profile = "h1000"', "profile"),
        ('profile = "own.toml"', "profile"),
        ('data = "relative"', "data"),
        ('install_dir = "/a\\nb"', "install_dir"),
        ("settings = 3", "settings"),
        ("settings.worker.slot = 1", "settings.worker.slot"),
        ('settings.worker.slots = "many"', "settings"),
        ('settings.worker.command = ["run", "--gpus=0,1"]', "settings.worker.command"),
        ("settings.worker.slots = 1\nenv.RINGRIFT_WORKER_SLOTS = 2", "env.RINGRIFT_WORKER_SLOTS"),
        ('env."A B" = "x"', "env"),
        ('env.KEY = "secret\\n"', "env.KEY"),
        ('role = "voter"\nsettings.peers.inbound = false', "role"),
    ],
)
def test_invalid_field_is_reported_with_its_host(tmp_path: Path, line: str, field: str) -> None:
    with pytest.raises(InventoryError) as raised:
        load(tmp_path, f"{VALID}\n[hosts.three]\n{line}")
    assert f"host 'three', field {field}:" in str(raised.value)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    "content",
    [
        "",
        "[hosts",
        "[hosts.a]",
        "[[hosts]]\nname = 'a'",
        "[hosts.'a b']\nrole = 'voter'",
        "[cluster]\ntiming = 'fast'\n" + VALID,
        "".join(f"[hosts.h{number}]\nrole = 'voter'\n" for number in range(8)),
        b"\x00\xff\x80",
    ],
)
def test_invalid_file_is_rejected(tmp_path: Path, content: str | bytes) -> None:
    with pytest.raises(InventoryError):
        load(tmp_path, content)


def test_legacy_inventory_is_converted_and_ignored_fields_are_listed() -> None:
    notes = []
    head, trainer, spot = load_inventory(LEGACY, notes.append).hosts
    assert (head.role, head.user, head.env) == ("voter", "ops", {"RINGRIFT_WORKER_KINDS": ""})
    assert head.identity_file == str(Path.home() / ".ssh/fleet")
    assert trainer.address == "trainer.invalid"
    assert trainer.env == {"RINGRIFT_WORKER_KINDS": "training,evaluation"}
    assert (spot.role, spot.port) == ("node", 40022)
    assert spot.env == {
        "RINGRIFT_PEERS_INBOUND": "false",
        "RINGRIFT_NODE_EPHEMERAL": "true",
        "RINGRIFT_NODE_INSTANCE_ID": "42",
        "RINGRIFT_NODE_PROVIDER": "vast",
        "RINGRIFT_WORKER_KINDS": "selfplay,evaluation",
    }
    for word in ("auto_sync", "venv_activate", "gpu", "spare", "gateway", "forgotten"):
        assert word in json.dumps(notes)
    assert "ssh_port" not in json.dumps(notes)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("40022", "ssh", "host 'spot', field ssh_port"),
        ("nat_blocked: true", "nat_blocked: maybe", "host 'spot', field nat_blocked"),
        ("    ssh_host: spot.invalid\n", "", "host 'spot', field ssh_host"),
        ("- forgotten", "- spot", "host 'spot', field p2p_voters"),
        ("- head\n- trainer\n", "", "field p2p_voters"),
        ("  spare:", "  spot:", "'spot' is listed twice"),
        ("hosts:", "hosts: [", "invalid YAML"),
    ],
)
def test_legacy_error_names_the_legacy_field(tmp_path: Path, old, new, expected) -> None:
    with pytest.raises(InventoryError, match=expected):
        load(tmp_path, LEGACY.read_text().replace(old, new), "hosts.yaml")


def test_legacy_names_and_numbers_are_kept_as_written(tmp_path):
    names = ["007", "8", "010", "no", "1_0"]
    hosts = [f"  {name}: {{ssh_host: 192.0.2.{n}, ssh_port: 022}}" for n, name in enumerate(names)]
    path = tmp_path / "hosts.yaml"
    path.write_text("\n".join(["p2p_voters: [010]", "hosts:", *hosts]))
    inventory = load_inventory(path, pytest.fail)
    assert [(host.name, host.port) for host in inventory.hosts] == [(name, 22) for name in names]
    assert [host.name for host in inventory.hosts if host.role == "voter"] == ["010"]


def test_legacy_inventory_may_be_pasted_from_a_web_page(tmp_path: Path) -> None:
    text = LEGACY.read_text()
    pasted = text.replace(": ", ":\u00a0").replace("  ", " \u00a0").replace("- ", "-\u00a0")
    assert load(tmp_path, pasted, "a.yaml") == load(tmp_path, text, "a.yaml")


def convert_host(tmp_path: Path, *fields: str) -> tuple[dict[str, str], str]:
    """Return the settings of a legacy host with these fields, and the notes."""
    path, notes = tmp_path / "hosts.yaml", []
    lines = ["p2p_voters: [a]", "hosts:", "  a:", "    ssh_host: a.invalid"]
    path.write_text("\n".join([*lines, *(f"    {field}" for field in fields)]))
    (host,) = load_inventory(path, notes.append).hosts
    return describe_settings(host), " ".join(notes)


@pytest.mark.parametrize(
    ("fields", "settings"),
    [
        (["role: gpu_selfplay_primary"], {"worker.kinds": "selfplay,evaluation"}),
        (["role: gpu_training_selfplay"], {}),
        (
            ["role: nn_training_primary", "gauntlet_enabled: false"],
            {"worker.kinds": "selfplay,training"},
        ),
        (["role: backbone", "status: ready"], {}),
        (["role: coordinator"], {"worker.kinds": "(none)"}),
        (
            ["needs_userspace_tailscale: true", "socks5_port: 1055"],
            {"peers.proxy": "socks5://localhost:1055"},
        ),
    ],
)
def test_values_of_real_legacy_inventories_are_converted(tmp_path: Path, fields, settings) -> None:
    assert convert_host(tmp_path, *fields) == (settings, "")


@pytest.mark.parametrize(
    ("field", "note"),
    [
        ("role: cpu_cmaes", "unknown role 'cpu_cmaes'"),
        ("role: [a]", "unknown role a list"),
        ("status: offline", "unknown status 'offline'"),
        ("needs_userspace_tailscale: true", "no proxy"),
    ],
)
def test_legacy_value_that_is_not_understood_is_named(tmp_path: Path, field, note) -> None:
    settings, notes = convert_host(tmp_path, field)
    assert settings == {} and note in notes


def test_invalid_legacy_proxy_port_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(InventoryError, match="field socks5_port"):
        convert_host(tmp_path, "socks5_port: 70000")


def test_described_settings_hide_secrets(tmp_path: Path) -> None:
    settings = '''settings.peers.proxy = "http://me:secret@proxy.invalid:1"
settings.alerts.webhook_url = "https://hooks.invalid/secret"
settings.worker.command = ["run", "secret"]
env.TOKEN = "secret"'''
    host = load(tmp_path, f"{VALID}\n[hosts.three]\n{settings}").hosts[-1]
    described = describe_settings(host)
    assert "peers.proxy" in described and "secret" not in str(described)
