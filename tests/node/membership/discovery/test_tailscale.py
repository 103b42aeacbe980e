"""Running and parsing `tailscale status`."""

import json
import sys
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from ringrift.base.clock import SystemClock
from ringrift.node.membership import tailscale
from ringrift.node.membership.addresses import Hint
from ringrift.node.membership.tailscale import (
    MAX_MACHINES,
    TailscaleError,
    parse_tailscale_status,
    query_tailscale,
)
from tests.support.replacing import ConstantPatcher

SELF = {"HostName": "here", "TailscaleIPs": ["100.64.0.1"], "Online": True, "KeyExpiry": "2027"}


def machine(*addresses: str, online: bool = True) -> dict[str, object]:
    return {"HostName": "h", "OS": "linux", "Online": online, "TailscaleIPs": list(addresses)}


def status(peers: object, state: str = "Running") -> bytes:
    return json.dumps(
        {"Version": "1.80", "BackendState": state, "Self": SELF, "Peer": peers}
    ).encode()


def test_online_machines_become_hints() -> None:
    net = parse_tailscale_status(
        status(
            {
                "nodekey:1": machine("100.64.0.2", "fd7a:115c:a1e0::2", "100.64.0.22"),
                "nodekey:2": machine("100.64.0.3", online=False),
                "nodekey:3": machine("nonsense", "100.64.0.1"),
                "nodekey:4": {"Online": True, "TailscaleIPs": None},
            }
        ),
        99,
    )
    assert net.hints == (
        Hint("100.64.0.2", 99, None, "tailscale"),
        Hint("fd7a:115c:a1e0::2", 99, None, "tailscale"),
    )
    assert (net.machines, net.online) == (4, 3)
    assert net.reason == "3 of 4 other machines in the tailnet are online"


def test_commercial_exit_nodes_are_skipped() -> None:
    exit_node = {"DNSName": "se-mma-wg-001.mullvad.ts.net."}
    peers = {f"nodekey:{n}": machine(f"100.100.{n}.1") | exit_node for n in range(100)}
    peers["nodekey:gpu"] = machine("100.64.0.2")
    assert parse_tailscale_status(status(peers), 99).hints == (
        Hint("100.64.0.2", 99, None, "tailscale"),
    )


@pytest.mark.parametrize("peers", [None, {}])
def test_tailnet_without_peers_has_no_hints(peers: object) -> None:
    assert parse_tailscale_status(status(peers), 1).hints == ()


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ("NeedsLogin", "logged out"),
        ("Stopped", "stopped"),
        ("Dreaming" * 99, "unknown state"),
        ("", "unknown state"),
    ],
)
def test_inactive_tailnet_reports_its_state(state: str, reason: str) -> None:
    net = parse_tailscale_status(status({"k": machine("100.64.0.2")}, state), 1)
    assert net.reason.startswith(reason)
    assert len(net.reason) < 100
    assert net.hints == ()


@pytest.mark.extended
def test_machine_count_is_limited() -> None:
    peers = {f"k{i}": machine(f"100.65.{i // 256}.{i % 256}") for i in range(10_000)}
    net = parse_tailscale_status(status(peers), 1)
    assert len(net.hints) == MAX_MACHINES
    assert net.online == 10_000


@pytest.mark.extended
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"null",
        b"[]",
        b"\xff",
        b"[" * 100_000,
        status([1]),
        status({"k": 3}),
        status({"k": {"Online": "yes"}}),
        status({"k": {"TailscaleIPs": 5}}),
        b" " * (tailscale.MAX_STATUS_BYTES + 1),
    ],
)
def test_malformed_status_raises_short_error(data: bytes) -> None:
    with pytest.raises(TailscaleError) as caught:
        parse_tailscale_status(data, 1)
    assert "\n" not in str(caught.value)
    assert len(str(caught.value)) < 300


@pytest.mark.extended
@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_tailscale_error(data: bytes) -> None:
    with pytest.raises(TailscaleError):
        # The last byte keeps a `data` such as "}" from completing a valid document.
        parse_tailscale_status(b"{" + data + b"\0", 1)


@pytest.fixture
def script(tmp_path: Path) -> Script:
    return Script(tmp_path)


class Script:
    """A fake `tailscale` executable that runs the given Python code."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "tailscale"

    def __call__(self, body: str) -> tuple[str]:
        self.path.write_text(f"#!{sys.executable} -IS\nimport sys\n{body}\n")
        self.path.chmod(0o755)
        return (str(self.path),)


async def test_first_installed_program_is_used(script: Script) -> None:
    output = status({"k": machine("100.64.0.2")}).decode()
    programs = script(f"assert sys.argv[1:] == ['status', '--json']\nprint({output!r})")
    net = await query_tailscale(7, SystemClock(), ("/nowhere/tailscale", *programs))
    assert net.hints == (Hint("100.64.0.2", 7, None, "tailscale"),)


async def test_cli_mode_is_set_for_macos_app(script: Script) -> None:
    output = status({"k": machine("100.64.0.2")}).decode()
    programs = script(f"import os\nassert os.environ['TAILSCALE_BE_CLI'] == '1'\nprint({output!r})")
    assert (await query_tailscale(7, SystemClock(), programs)).hints != ()


async def test_missing_program_is_not_an_error() -> None:
    assert (
        await query_tailscale(7, SystemClock(), ("/nowhere/tailscale",))
    ).reason == "not installed"


async def test_stopped_daemon_is_not_an_error(script: Script) -> None:
    programs = script("sys.exit('failed to connect to local tailscaled')")
    assert (await query_tailscale(7, SystemClock(), programs)).reason == "daemon is not running"


@pytest.mark.extended
async def test_hung_program_is_killed(script: Script, bounds: ConstantPatcher) -> None:
    bounds("ringrift.node.membership.tailscale", TAILSCALE_TIMEOUT_S=0.5)
    pid = script.path.with_name("pid")
    programs = script(
        f"import os, time\nopen({str(pid)!r}, 'w').write(str(os.getpid()))\ntime.sleep(600)"
    )
    with trio.fail_after(180), pytest.raises(TailscaleError, match="did not respond within"):
        await query_tailscale(7, SystemClock(), programs)
    if pid.exists():
        assert not Path(f"/proc/{pid.read_text()}").exists()


async def test_program_with_endless_output_is_killed(
    script: Script, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.membership.tailscale", MAX_STATUS_BYTES=1 << 20)
    programs = script("while True: sys.stdout.write('x' * 65536)")
    with trio.fail_after(180), pytest.raises(TailscaleError, match="more than 1 MiB"):
        await query_tailscale(7, SystemClock(), programs)


async def test_invalid_executable_is_reported(tmp_path: Path) -> None:
    program = tmp_path / "tailscale"
    program.write_bytes(b"\x7fELF broken")
    program.chmod(0o755)
    with pytest.raises(TailscaleError, match="cannot run"):
        await query_tailscale(7, SystemClock(), (str(program),))
