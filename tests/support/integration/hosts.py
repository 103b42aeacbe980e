"""Simulate hosts with network namespaces on a private bridge that has no external route."""

import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from ringrift.base.caches import cache_directory
from tests.support.waiting import wait_until

RINGRIFT = Path(sys.executable).with_name("ringrift")
TIMEOUT_S = 240.0


def wait_for[T](description: str, check: Callable[[], T], timeout_s: float = TIMEOUT_S) -> T:
    started = time.monotonic()
    interval_s = max(0.5, timeout_s / 1000)
    result = wait_until(check, lambda: description, timeout_s=timeout_s, interval_s=interval_s)
    print(f"{time.monotonic() - started:6.1f} s  {description}")
    return result


def ip(arguments: str) -> str:
    return subprocess.check_output(["ip", *arguments.split()], text=True)


class Host:
    """A namespace with its own address and home directory."""

    def __init__(self, network: Network, name: str, number: int) -> None:
        self.name, self.address = name, f"10.77.0.{number}"
        self.home, self.log = network.directory / name, network.logs / f"{name}.log"
        self.home.mkdir()
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.home),
            "XDG_CACHE_HOME": str(cache_directory()),
            "RINGRIFT_NODE_NAME": name,
            "RINGRIFT_DISCOVERY_MDNS": "false",
            "RINGRIFT_DISCOVERY_TAILSCALE": "false",
            # Two cores would take hours to train a champion for each of twelve configurations.
            "RINGRIFT_PIPELINE_INITIAL_CONFIGS": "default",
        }
        self.launcher: tuple[str, ...] = ()
        self._stack = network.stack
        self._namespace = namespace = network.create_namespace(name)
        self.enter = ("ip", "netns", "exec", namespace)
        ip(f"-n {network.switch} link add port{number} type veth peer name eth0 netns {namespace}")
        ip(f"-n {network.switch} link set port{number} master br0 up")
        ip(f"-n {namespace} address add {self.address}/24 dev eth0")
        ip(f"-n {namespace} link set eth0 up")
        ip(f"-n {namespace} link set lo up")

    def run(self, *command: str | Path, stdin: str = "", timeout_s: float = TIMEOUT_S) -> str:
        result = subprocess.run(
            [*self.enter, *command],
            input=stdin,
            env=self.env,
            cwd=self.home,
            capture_output=True,
            text=True,
            timeout=timeout_s,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def start(self, *command: str | Path) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.enter, *self.launcher, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self.env,
                cwd=self.home,
            )
        self._stack.callback(self.process.wait)
        self._stack.callback(self.process.kill)

    def terminate(self) -> None:
        self.process.terminate()
        self.wait_for_exit()

    def wait_for_exit(self) -> None:
        wait_for(f"{self.name} exits", lambda: self.process.poll() is not None)
        assert self.process.returncode == 0

    def connect(self, other: Host, interface: str, address: str, other_address: str) -> None:
        """Add a network of only these two hosts. The addresses include their prefix length."""
        peer = f"peer name {interface} netns {other._namespace}"
        ip(f"-n {self._namespace} link add {interface} type veth {peer}")
        for host, own in ((self, address), (other, other_address)):
            ip(f"-n {host._namespace} address add {own} dev {interface}")
            ip(f"-n {host._namespace} link set {interface} up")

    def list_processes(self) -> list[int]:
        return [int(pid) for pid in ip(f"netns pids {self._namespace}").split()]

    def signal_all(self, number: signal.Signals) -> None:
        _signal_namespace(self._namespace, number)

    def firewall(self, inbound: str = "", outbound: str = "") -> None:
        """Replace this host's rules. Loopback traffic is always allowed."""
        rules = f"""
            flush ruleset
            table inet test {{
                chain input {{ type filter hook input priority 0; iif lo accept; {inbound}
                }}
                chain output {{ type filter hook output priority 0; oif lo accept; {outbound}
                }}
            }}
        """
        self.run("nft", "-f", "-", stdin=rules)


class Network:
    """Creates hosts. Closing `stack` stops their processes and deletes their namespaces."""

    def __init__(self, directory: Path, logs: Path, stack: ExitStack) -> None:
        self.directory, self.logs, self.stack = directory, logs, stack
        self.hosts: list[Host] = []
        self._prefix = f"ringrift-{secrets.token_hex(4)}"
        self.switch = self.create_namespace("switch")
        ip(f"-n {self.switch} link add br0 up type bridge")

    def create_namespace(self, name: str) -> str:
        namespace = f"{self._prefix}-{name}"
        ip(f"netns add {namespace}")
        self.stack.callback(ip, f"netns delete {namespace}")
        self.stack.callback(_signal_namespace, namespace, signal.SIGKILL)
        return namespace

    def add_host(self, name: str) -> Host:
        self.hosts.append(Host(self, name, len(self.hosts) + 1))
        return self.hosts[-1]


def _signal_namespace(namespace: str, number: signal.Signals) -> None:
    for pid in ip(f"netns pids {namespace}").split():
        with suppress(ProcessLookupError):
            os.kill(int(pid), number)
