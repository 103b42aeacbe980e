"""The agent's installations, with stand-ins for uv, `nvidia-smi` and PyTorch's index."""

import base64
import json
import shutil
import sys
import zipfile
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from io import BytesIO
from threading import Thread
from types import SimpleNamespace

import pytest

from ringrift.deploy.agent import builds, machine, releases, software
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError
from tests.support.paths import create_files
from tests.support.simulated_gpu import build_environment

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="fleet hosts run Linux")

RELEASE = "0.2.0+one-abcdef"
FILENAME = "ringrift-0.2.0-py3-none-any.whl"
UV = """#!/bin/sh
echo "$*" >> "$LOG"
case "$*" in *"$REFUSED"*) echo "uv failed" >&2; exit 2 ;; esac
[ "$1" = venv ] || exit 0
mkdir -p "$6/bin"
echo "#!$6/bin/python" > "$6/bin/ringrift"
printf '#!/bin/sh\\ncase "$*" in *torch*) exit $GPU_STATUS ;; esac\\n' > "$6/bin/python"
chmod +x "$6/bin/python"
"""


class Host:
    def __init__(self, root, patch):
        self.patch, self.log, self.replacements = patch, root / "log", 0
        (root / "uv").write_text(UV)
        (root / "uv").chmod(0o755)
        (root / "sync").symlink_to(shutil.which("true"))
        patch.setenv("PATH", f"{root}:{build_environment()['PATH']}")
        patch.setenv("GPU_STATUS", "0")
        patch.delenv("UV_TORCH_BACKEND", raising=False)
        patch.setattr(machine, "PCI_DEVICES", root / "pci")
        self.set_gpus(0)
        self.set_free_gb(100)
        install_env = {"LOG": str(self.log), "REFUSED": "nothing", "UV_OFFLINE": "0"}
        self.layout = Layout(
            {"name": "a", "service": "user", "port_offset": 0, "profile": None, "env": {}}
            | {"install_env": install_env, "install_dir": root / "opt", "data": root / "data"}
        )
        self.directory = self.layout.releases / RELEASE

    def set_gpus(self, count, driver="580.1"):
        self.patch.setenv("SIMULATED_GPUS", str(count))
        self.patch.setenv("SIMULATED_DRIVER", driver)

    def set_free_gb(self, size):
        self.patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=size * 10**9))

    def check(self, release=RELEASE, filename=FILENAME):
        return software.check_host(self.layout, release, filename, "2.16.0")

    def install(self, python=None):
        """Install the release, and return the result and uv's command lines."""
        wheel = BytesIO()
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr(releases.CONSTRAINTS, "torch>=2.13.0,<=2.16.0\n")
        self.log.write_text("")
        content = base64.b64encode(wheel.getvalue()).decode()
        result = releases.install(
            self.layout, RELEASE, FILENAME, content, python, self.count_replacement
        )
        return result, self.log.read_text()

    def count_replacement(self):
        self.replacements += 1


@pytest.fixture
def host(tmp_path, monkeypatch):
    for build in ("cpu", "cu126"):
        (tmp_path / "index" / build / "torch").mkdir(parents=True)
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path / "index")
    with HTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setattr(builds, "INDEX_URL", f"http://127.0.0.1:{server.server_port}")
        yield Host(tmp_path, monkeypatch)
        server.shutdown()


def test_host_without_a_gpu_gets_the_cpu_build_and_keeps_it(host):
    _, commands = host.install()
    assert "--python >=3.14,<3.16" in commands and "--torch-backend=cpu" in commands
    assert json.loads((host.directory / "complete").read_text()) == {"torch": "cpu"}
    host.layout.install_env["UV_OFFLINE"] = "1"
    assert host.install() == ({"build": "cpu", "warning": None}, "")


def test_host_that_cannot_reach_the_index_uses_its_own(host, tmp_path):
    shutil.rmtree(tmp_path / "index")
    result, commands = host.install()
    assert result["build"] == "default" and "torch" not in commands
    host.set_gpus(1, "570.1")
    assert "torch==2.13.0+cu126" in host.install()[1]


def test_old_driver_limits_the_python_and_pytorch_versions(host):
    host.set_gpus(1, "570.1")
    _, commands = host.install(">=3.14,<3.16")
    assert "--python >=3.14,<3.16,>=3.14,<3.15 " in commands
    assert "--torch-backend=cu126 torch==2.13.0 " in commands


def test_failed_cpu_build_falls_back_with_a_warning(host):
    host.layout.install_env["REFUSED"] = "--torch-backend"
    result, _ = host.install()
    assert result["build"] == "default" and "uv failed" in result["warning"]


@pytest.mark.extended
@pytest.mark.parametrize("cause", ["driver", "operator"])
def test_release_is_replaced_when_its_build_differs(host, cause):
    host.set_gpus(1)
    host.install()
    if cause == "driver":
        host.set_gpus(1, "570.1")
    else:
        host.layout.install_env["UV_TORCH_BACKEND"] = "cu126"
    assert (host.check()["installed"], host.check()["build"]) == ("default", "cu126")
    host.install()
    assert (software.read_build(host.directory), host.replacements) == ("cu126", 1)
    assert (host.directory / "bin/ringrift").read_text() == f"#!{host.directory}/bin/python\n"
    assert [path.name for path in host.layout.root.iterdir()] == ["releases"]


@pytest.mark.parametrize(("name", "value"), [("REFUSED", "cu126"), ("GPU_STATUS", "1")])
def test_failed_replacement_keeps_the_release(host, name, value):
    host.install()
    host.set_gpus(1, "570.1")
    host.layout.install_env[name] = host.layout.env[name] = value
    with pytest.raises(AgentError):
        host.install()
    assert (software.read_build(host.directory), host.replacements) == ("cpu", 0)


def test_build_of_an_earlier_installation_is_read_from_its_files(host):
    (host.directory / "lib/python3.14/site-packages/torch-2.13.0+cu126.dist-info").mkdir(
        parents=True
    )
    (host.directory / "complete").touch()
    assert software.read_build(host.directory) == "cu126"


def test_self_test_fails_if_the_gpu_would_be_unused(host):
    host.set_gpus(1)
    host.install()
    host.layout.env["GPU_STATUS"] = "1"
    with pytest.raises(AgentError, match="would not use its GPU"):
        releases.run_self_test(host.layout, RELEASE, 1)
    host.layout.env["CUDA_VISIBLE_DEVICES"] = ""
    releases.run_self_test(host.layout, RELEASE, 1)


def test_check_reports_tags_disk_and_driver_without_changing_the_host(host):
    host.set_free_gb(3)
    assert host.check()["refusal"] is None
    assert "pip wheel" in host.check(filename="ringrift-1-cp314-cp314-linux_s390x.whl")["refusal"]
    host.set_gpus(1)
    assert "3.0 GB is free" in host.check()["obstacle"]
    host.set_gpus(1, "470.1")
    assert "older than 525" in host.check()["obstacle"]
    assert not host.layout.root.exists()


@pytest.mark.parametrize(("gpus", "version"), [(0, "2.16.0+cpu"), (1, "2.13.0+cu126")])
def test_upgrade_needs_little_space_if_uv_links_pytorch(host, tmp_path, gpus, version):
    if gpus:
        host.set_gpus(gpus, "570.1")
    host.install()
    host.set_free_gb(1)
    packages = host.directory / "lib/python3.14/site-packages"
    for name in ("torch", f"torch-{version}.dist-info"):
        (packages / name).mkdir(parents=True)
    (packages / "torch/__init__.py").touch()
    assert "GB is free" in host.check("two")["obstacle"]
    (tmp_path / "cached").hardlink_to(packages / "torch/__init__.py")
    assert host.check("two")["obstacle"] is None


def test_installation_keeps_other_files_in_a_shared_directory(host):
    files = create_files(host.layout.root, "releases/v1/app rebuilt/notes tools/run.sh")
    host.install()
    assert all(path.exists() for path in files)


@pytest.mark.parametrize("name", ["current", "node.env", "replaced/notes", "tools/run.sh"])
def test_installation_refuses_to_replace_other_files(host, monkeypatch, name):
    (path,) = create_files(host.layout.root, name)
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda it, **kw: None if it == "uv" else which(it, **kw))
    with pytest.raises(AgentError, match="not created by ringrift; move it away"):
        host.install()
    assert path.exists()
