"""Debian hosts that boot systemd and sshd, and an operator's machine that reaches them over SSH.

    with open_servers(logs, ["voter", "worker"]) as servers:
        servers.write_inventory({"voter": VOTER, "worker": WORKER})
        servers.fleet("deploy", "--source", build_wheel(ROOT, directory))

Each host is a container in its own network namespace, on an overlay of the cached root tree. The
home directories share one mount with uv's cache, so installations are hard links.
"""

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import tomli_w

from ringrift.base.caches import cache_directory
from ringrift.client import Client, ClientError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.backup import load
from ringrift.wire.views import StatusView
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.integration.root_tree import cached_directory, debian_root
from tests.support.integration.wheels import ROOT, dependency_wheels, read_uv

USER, UID = "alice", 1000
SHARED = "/srv/shared"
COMMAND_TIMEOUT_S = 1800
VOTER = {"role": "voter", "profile": "voter"}
WORKER = {"profile": "laptop", "settings": {"worker": {"slots": 1}}}
INSTALL_ENV = {
    "UV_OFFLINE": "1",
    "UV_FIND_LINKS": "/srv/wheels",
    "UV_CACHE_DIR": f"{SHARED}/uv-cache",
    "PIP_NO_INDEX": "1",
    "PIP_FIND_LINKS": "/srv/wheels",
}
SETTINGS = {
    "discovery": {"mdns": False, "tailscale": False},
    "node": {"disk_floor_bytes": 0, "memory_tiers": [96.0, 97.0, 98.0, 99.0]},
    "pipeline": {"initial_configs": "default"},
}
NODE_ENV = {
    "RINGRIFT_DISCOVERY_MDNS": "false",
    "RINGRIFT_DISCOVERY_TAILSCALE": "false",
    "RINGRIFT_NODE_DISK_FLOOR_BYTES": "0",
    "RINGRIFT_NODE_MEMORY_TIERS": "96,97,98,99",
    "RINGRIFT_WORKER_SLOTS": "1",
}
"""The settings of a node that is started without an inventory."""

# `ip netns exec` provides a private mount namespace, so these mounts end with the container.
BOOT = """
group=$1 lower=$2 disk=$3 home=$4; shift 4
mount -t cgroup2 none /sys/fs/cgroup
echo $$ > "/sys/fs/cgroup/$group/cgroup.procs"
umount /sys/fs/cgroup
mount -t tmpfs none /run
mount -t overlay none -o "lowerdir=$lower,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
grep -q "^{user}:" "$disk/root/etc/passwd" ||
    chroot "$disk/root" useradd --uid {uid} --no-create-home --home-dir "$home" -p '*' {user}
exec unshare --cgroup --mount --pid --fork --mount-proc sh -ec '
    mount -t cgroup2 none /sys/fs/cgroup
    exec systemd-nspawn --register=no --keep-unit --link-journal=no --resolv-conf=off \\
        --console=read-only "$@"' - --directory "$disk/root" "$@"
"""
WITHOUT_SYSTEMD = ("--as-pid2", "sh", "-c", "mkdir -p /run/sshd; exec /usr/sbin/sshd -D -e")
"""Starts only sshd, as a rented container does."""


class Server:
    """A host. `home` is its user's home directory, as seen from outside the container."""

    def __init__(self, servers: Servers, host: Host, *, has_systemd: bool = True) -> None:
        self.name, self.address, self.host = host.name, host.address, host
        self.has_systemd, self._mounts = has_systemd, list[str]()
        self.home = servers.shared / host.name
        self._servers, self._disk = servers, host.home
        for directory in ("upper", "work", "root"):
            (self._disk / directory).mkdir()
        self.write_system_file(f"etc/sudoers.d/{USER}", f"{USER} ALL=(ALL) NOPASSWD: ALL\n")
        self.write_system_file(f"var/lib/systemd/linger/{USER}", "")
        self.write_system_file("etc/hostname", f"{self.name}\n")
        self.write_system_file("etc/hosts", f"127.0.0.1 localhost {self.name}\n")
        self.write_system_file(
            "etc/ssh/sshd_config.d/test.conf", "HostKey /etc/ssh/test_key\nStrictModes no\n"
        )
        self.public_key = _generate_key(self._disk / "upper/etc/ssh/test_key")
        for directory in ("", ".ssh", ".cache", ".cache/ringrift", ".cache/ringrift/numba"):
            _make_user_directory(self.home / directory)
        (self.home / ".ssh/authorized_keys").write_text(servers.public_key)

    def write_system_file(self, path: str, content: str | bytes, mode: int = 0o644) -> None:
        """Add a file to the root file system. The host must be powered off."""
        file = self._disk / "upper" / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content.encode() if isinstance(content, str) else content)
        file.chmod(mode)

    def replace_python(self, installation: Path) -> None:
        """Reboot with another `python3`."""
        self.power_off()
        self._mounts.append(f"--bind-ro={installation}:/opt/python")
        script = '#!/bin/sh\nexec /opt/python/bin/python3 "$@"\n'
        self.write_system_file("usr/local/bin/python3", script, 0o755)
        self.power_on()
        self.wait_for_ssh()

    def power_on(self) -> None:
        servers, home = self._servers, f"{SHARED}/{self.name}"
        self._cgroup = servers.create_cgroup()
        self.host.start(
            *("sh", "-ec", BOOT.format(user=USER, uid=UID), "-"),
            *(self._cgroup, debian_root(), self._disk, home),
            f"--machine={self.name}",
            f"--bind={servers.shared}:{SHARED}",
            f"--bind={_kernel_cache()}:{home}/.cache/ringrift/numba",
            f"--bind-ro={dependency_wheels()}:/srv/wheels",
            *self._mounts,
            *(["--boot"] if self.has_systemd else WITHOUT_SYSTEMD),
        )

    def wait_for_ssh(self) -> None:
        def is_up() -> bool:
            assert self.host.process.poll() is None, self.host.log.read_text()[-2000:]
            return self.ssh("test ! -e /run/nologin", check=False).returncode == 0

        wait_for(f"{self.name} accepts SSH", is_up)

    def power_off(self) -> None:
        """Kill every process of the host."""
        self.host.signal_all(signal.SIGKILL)
        self.host.process.wait()
        # The container's root stays locked until its last process has exited.
        wait_for(f"{self.name} is off", lambda: _is_empty(_find_cgroup_mount() / self._cgroup))

    def reboot(self) -> None:
        """Shut down cleanly and boot again."""
        self.ssh("sudo systemctl reboot", check=False)
        wait_for(f"{self.name} shuts down", lambda: self.host.process.poll() is not None)
        self.power_on()
        self.wait_for_ssh()

    def signal_node(self, number: signal.Signals) -> None:
        """Signal the sentinel, the node and its jobs, but not sshd or systemd."""
        prefix = f"{SHARED}/{self.name}/".encode()
        for pid in self.host.list_processes():
            with suppress(FileNotFoundError, ProcessLookupError):
                if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(prefix):
                    os.kill(pid, number)

    def ssh(
        self, script: str, *, check: bool = True, env: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        if env:
            assignments = (f"{name}={value}" for name, value in env.items())
            script = f"export {shlex.join(assignments)}; {script}"
        result = self._servers.run("ssh", "-l", USER, self.address, script)
        assert result.returncode == 0 or not check, result.stdout + result.stderr
        return result

    @property
    def data(self) -> Path | None:
        """The node's data directory, as seen from outside the container."""
        patterns = (".local/share/ringrift/*/identity.json", "*/identity.json")
        found = (path.parent for pattern in patterns for path in self.home.glob(pattern))
        return next(found, None)

    def is_listening(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return self.data is not None and probe.connect_ex(str(self.data / "node.sock")) == 0

    def status(self) -> StatusView | None:
        if self.is_listening():
            with suppress(ClientError), Client(self.data / "node.sock") as client:
                return client.status()
        return None

    def state(self) -> ClusterState:
        path = self._disk / "state.snap"
        with Client(self.data / "node.sock") as client:
            path.write_bytes(b"".join(client.snapshot()))
        return load(path).state


class Servers:
    """The hosts by name, and the operator's machine with its own key and `known_hosts`."""

    def __init__(self, network: Network, names: Sequence[str], containers: Sequence[str]) -> None:
        self.shared = network.directory / "shared"
        _make_user_directory(self.shared)
        self._cgroup, self._boots = f"{_own_cgroup()}/{network.directory.name}", 0
        network.stack.callback(_remove_cgroup, _find_cgroup_mount() / self._cgroup.lstrip("/"))
        self._network = network
        self.operator = network.add_host("operator")
        home = self.operator.home
        self.public_key = _generate_key(home / "key")
        self.hosts = {
            name: Server(self, network.add_host(name), has_systemd=name not in containers)
            for name in names
        }
        self.known_hosts = home / "known_hosts"
        self.known_hosts.write_text("".join(f"{s.address} {s.public_key}" for s in self))
        (home / "ssh_config").write_text(
            f"IdentityFile {home}/key\nIdentitiesOnly yes\nIdentityAgent none\n"
            f"UserKnownHostsFile {self.known_hosts}\nGlobalKnownHostsFile /dev/null\n"
        )
        # ssh finds ~/.ssh through the password database, so setting HOME does not isolate it.
        wrapper = home / "bin" / "ssh"
        wrapper.parent.mkdir()
        ssh = shlex.join([shutil.which("ssh"), "-F", str(home / "ssh_config")])
        wrapper.write_text(f'#!/bin/sh\nexec {ssh} "$@"\n')
        wrapper.chmod(0o755)
        self.operator.env["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"
        self.operator.env["PYTHONPATH"] = str(ROOT)  # The environment may be another checkout's.
        for server in list(self)[:-1]:  # The last host has no uv, so the deployment installs it.
            server.write_system_file("usr/local/bin/uv", read_uv(), 0o755)

    def __iter__(self) -> Iterator[Server]:
        return iter(self.hosts.values())

    def __getitem__(self, name: str) -> Server:
        return self.hosts[name]

    def replace_operator(self, name: str) -> None:
        """Cut off the operator's machine without closing its connections, and move to a new one."""
        lost, self.operator = self.operator, self._network.add_host(name)
        lost.run("ip", "link", "set", "eth0", "down")
        lost.signal_all(signal.SIGKILL)
        shutil.copytree(lost.home, self.operator.home, dirs_exist_ok=True)
        self.operator.env |= {key: lost.env[key] for key in ("PATH", "PYTHONPATH")}

    def create_cgroup(self) -> str:
        self._boots += 1
        group = f"{self._cgroup}/boot{self._boots}".lstrip("/")
        (_find_cgroup_mount() / group).mkdir(parents=True)
        return group

    def write_inventory(self, hosts: Mapping[str, Mapping[str, object]], **defaults) -> None:
        """Write the operator's `hosts.toml`, given each host's fields except its address."""
        document = {
            "defaults": {"user": USER, "install_env": INSTALL_ENV, "settings": SETTINGS} | defaults,
            "hosts": {name: {"address": self[name].address, **hosts[name]} for name in hosts},
        }
        (self.operator.home / "hosts.toml").write_text(tomli_w.dumps(document))

    def spawn(self, *command: str | Path) -> subprocess.Popen[str]:
        """Start a command on the operator's machine."""
        return subprocess.Popen(
            [*self.operator.enter, *command],
            env=self.operator.env,
            cwd=self.operator.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            process_group=0,
        )

    def run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        process = self.spawn(*command)
        output = process.communicate(timeout=COMMAND_TIMEOUT_S)
        return subprocess.CompletedProcess(command, process.returncode, *output)

    def fleet(self, *arguments: str | Path, code: int = 0) -> dict:
        """Run `ringrift fleet` and return its JSON, with the hosts by name and `log` added."""
        result = self.run(RINGRIFT, "fleet", *arguments, "--json")
        print(f"$ ringrift fleet {shlex.join(map(str, arguments))}\n{result.stderr}")
        assert result.returncode == code, result.stdout + result.stderr
        report = json.loads(result.stdout)
        hosts = {host["host"]: host for host in report["hosts"]}
        return {**report, "hosts": hosts, "log": result.stderr}


@contextmanager
def open_servers(
    logs: Path, names: Sequence[str], containers: Sequence[str] = ()
) -> Iterator[Servers]:
    """Boot the hosts, and destroy them afterwards. Their consoles are logged in `logs`.

    The hosts that are also listed in `containers` have no systemd.
    """
    # Data directories need a short path, because they contain a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        servers = Servers(Network(Path(directory), logs, stack), names, containers)
        for server in servers:
            server.power_on()
        for server in servers:
            server.wait_for_ssh()
        yield servers


def _generate_key(path: Path) -> str:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return path.with_suffix(".pub").read_text()


def _make_user_directory(path: Path) -> None:
    path.mkdir()
    os.chown(path, UID, UID)


def _kernel_cache() -> Path:
    """Return the hosts' persistent kernel cache, which starts as a copy of this user's cache."""

    def copy(directory: Path) -> None:
        with suppress(FileNotFoundError):
            shutil.copytree(cache_directory() / "ringrift" / "numba", directory, dirs_exist_ok=True)
        subprocess.run(["chown", "-R", f"{UID}:{UID}", directory], check=True)

    return cached_directory("kernels", copy)


def _own_cgroup() -> str:
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return next(line[3:] for line in lines if line.startswith("0::")).rstrip("/")


def _find_cgroup_mount() -> Path:
    mounts = map(str.split, Path("/proc/mounts").read_text().splitlines())
    return Path(next(mount[1] for mount in mounts if mount[2] == "cgroup2"))


def _is_empty(group: Path) -> bool:
    return "populated 0" in (group / "cgroup.events").read_text()


def _remove_cgroup(group: Path) -> None:
    if group.exists():
        wait_for("the hosts stop", lambda: _is_empty(group))
        for directory, _, _ in os.walk(group, topdown=False):
            Path(directory).rmdir()
