"""Run a real Kubernetes API server, and stand in for its kubelet and DNS with podman."""

import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import threading
from base64 import b64decode
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.support.integration.hosts import Host, Network, wait_for
from tests.support.integration.podman import IMAGE, Podman
from tests.support.integration.root_tree import cached_directory

VERSION = "1.34"
NAMESPACE = "ringrift"
Manifest = dict[str, Any]

KUBECTL_WRAPPER = """#!/bin/sh
# Without a kubelet, `kubectl --namespace N exec [--stdin] POD --container C -- ...` uses podman.
[ "$3" = exec ] || exec {kubectl} "$@"
shift 3
stdin=
[ "$1" != --stdin ] || {{ stdin=--interactive; shift; }}
container=$1-$3
shift 4
exec {podman} exec $stdin "$container" "$@"
"""
PROBE_SCRIPT = """
import sys, urllib.request
try:
    print(urllib.request.urlopen(sys.argv[1], timeout=5).status)
except OSError as error:
    print(getattr(error, "code", 0))
"""


def install_programs() -> Path:
    """Return the directory of etcd, kube-apiserver and kubectl, which Debian does not package."""

    def install(directory: Path) -> None:
        if shutil.which("micromamba") is None:
            pytest.skip("the Kubernetes API server is installed with micromamba, which is missing")
        packages = [f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}", "etcd"]
        options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, *packages], check=True)

    return cached_directory(f"kubernetes-{VERSION}", install) / "env" / "bin"


class ApiServer:
    """An API server with one namespace, which enforces the restricted Pod Security Standard."""

    def __init__(self, network: Network) -> None:
        self.programs = install_programs()
        self.host = host = network.add_host("control-plane")
        token, key = secrets.token_hex(16), host.home / "accounts.key"
        (host.home / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
        pem = (Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        key.write_bytes(ec.generate_private_key(ec.SECP256R1()).private_bytes(*pem))
        host.start(self.programs / "etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        host.start(
            self.programs / "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--cert-dir=certificates",
            f"--advertise-address={host.address}",
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        authority = host.home / "certificates/apiserver.crt"
        cluster = {
            "server": f"https://{host.address}:6443",
            "certificate-authority": str(authority),
        }
        context = {"cluster": "test", "user": "admin", "namespace": NAMESPACE}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": context}],
            "current-context": "test",
        }
        (host.home / ".kube").mkdir()
        (host.home / ".kube/config").write_text(json.dumps(config))
        wait_for("the API server is ready", self._is_ready)
        self.kubectl("create", "namespace", NAMESPACE)
        self.kubectl(
            "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted"
        )
        self.kubectl("create", "serviceaccount", "default")

    def kubectl(self, *arguments: str | Path, stdin: str = "") -> str:
        return self.host.run(self.programs / "kubectl", *arguments, stdin=stdin)

    def get(self, kind: str, name: str) -> Manifest:
        return json.loads(self.kubectl("get", kind, name, "--output=json"))

    def _is_ready(self) -> bool:
        assert self.host.process.poll() is None, f"the API server exited; see {self.host.log}"
        script = '"$0" get --raw=/readyz || true'
        return self.host.run("sh", "-c", script, self.programs / "kubectl") == "ok"


@dataclass
class Pod:
    name: str
    spec: Manifest
    host: Host
    runner: threading.Thread | None = None
    exit_code: int | None = None

    @property
    def container(self) -> str:
        return f"{self.name}-{self.spec['containers'][0]['name']}"


class Kubelet:
    """Runs pods with their own commands, variables, volumes, users and grace periods.

    Each start gives a pod a new IP address. Resource limits are not applied.
    """

    def __init__(self, api: ApiServer, podman: Podman, network: Network) -> None:
        self._api, self._podman, self._network = api, podman, network
        self._directory = network.directory / "kubelet"
        self._directory.mkdir()
        self._records = {"localhost": "127.0.0.1"}
        wrapper = self._directory / "kubectl"
        real = shlex.quote(str(api.programs / "kubectl"))
        wrapper.write_text(KUBECTL_WRAPPER.format(kubectl=real, podman=shlex.join(podman.command)))
        wrapper.chmod(0o755)
        api.host.env["PATH"] = f"{self._directory}:{api.host.env['PATH']}"

    def start(self, name: str, workload: Manifest) -> Pod:
        host = self._network.add_host(f"{name}.{len(self._network.hosts)}")
        pod = Pod(name, workload["spec"]["template"]["spec"], host)
        if service_name := workload["spec"].get("serviceName"):
            service = self._api.get("service", service_name)["spec"]
            labels = workload["spec"]["template"]["metadata"]["labels"]
            assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"]
            assert service["selector"].items() <= labels.items()
            self._records[f"{name}.{service_name}.{NAMESPACE}.svc"] = host.address
        lines = (f"{address} {record}\n" for record, address in self._records.items())
        (self._directory / "hosts").write_text("".join(lines))
        containers = [*pod.spec.get("initContainers", ()), *pod.spec["containers"]]
        commands = [self._build_command(pod, container) for container in containers]

        def run() -> None:
            with host.log.open("ab") as log:
                for command in commands:
                    pod.exit_code = subprocess.call(command, stdout=log, stderr=log)
                    if pod.exit_code != 0:
                        return

        pod.runner = threading.Thread(target=run, daemon=True)
        pod.runner.start()
        return pod

    def delete(self, pod: Pod) -> int | None:
        """Stop a pod within its grace period, and return its container's exit code."""
        self._podman.run(
            "stop", f"--time={pod.spec['terminationGracePeriodSeconds']}", pod.container
        )
        assert pod.runner is not None
        pod.runner.join()
        for volume in pod.spec["volumes"]:
            shutil.rmtree(self._directory / pod.name / volume["name"])
        return pod.exit_code

    def delete_claim(self, pod: Pod) -> None:
        shutil.rmtree(self._directory / pod.name)

    def probe(self, pod: Pod, kind: str) -> bool:
        """Run a probe from outside the pod, as the kubelet does."""
        container = pod.spec["containers"][0]
        request = container[kind]["httpGet"]
        port = next(p["containerPort"] for p in container["ports"] if p["name"] == request["port"])
        url = f"http://{pod.host.address}:{port}{request['path']}"
        return self._api.host.run(sys.executable, "-c", PROBE_SCRIPT, url) == "200"

    def ringrift(self, pod: Pod, *arguments: str) -> str:
        return self._podman.run("exec", pod.container, "ringrift", *arguments)

    def _build_command(self, pod: Pod, container: Manifest) -> list[str]:
        namespace = pod.host.run("ip", "netns", "identify")
        owner, limits = pod.spec["securityContext"], container["securityContext"]
        command = [*self._podman.command, "run", "--rm", f"--name={pod.name}-{container['name']}"]
        command += [f"--hostname={pod.name}", f"--network=ns:/run/netns/{namespace}"]
        command += ["--no-hosts", f"--volume={self._directory}/hosts:/etc/hosts:ro", "--dns=none"]
        command += [f"--user={owner['runAsUser']}:{owner['runAsGroup']}"]
        command += [f"--cap-drop={name}" for name in limits["capabilities"]["drop"]]
        command += [f"--read-only={limits['readOnlyRootFilesystem']}", "--read-only-tmpfs=false"]
        command += [f"--init={pod.spec['shareProcessNamespace']}", "--http-proxy=false"]
        command += [f"--env={k}={v}" for k, v in self._resolve_variables(pod, container).items()]
        for mount in container["volumeMounts"]:
            source, mode = (
                self._create_volume(pod, mount["name"]),
                "ro" if "readOnly" in mount else "rw",
            )
            command.append(f"--volume={source}:{mount['mountPath']}:{mode}")
        if "command" in container:
            command.append(f"--entrypoint={json.dumps(container['command'])}")
        return [*command, IMAGE, *container.get("args", ())]

    def _resolve_variables(self, pod: Pod, container: Manifest) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", ()):
            variables |= self._api.get("configmap", source["configMapRef"]["name"])["data"]
        fields = {"metadata.name": pod.name, "metadata.namespace": NAMESPACE}
        for entry in container.get("env", ()):
            if "valueFrom" in entry:
                value = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], entry["value"])
            variables[entry["name"]] = value
        return variables

    def _create_volume(self, pod: Pod, name: str) -> Path:
        directory = self._directory / pod.name / name
        if not directory.exists():
            directory.mkdir(parents=True)
            os.chown(directory, 0, pod.spec["securityContext"]["fsGroup"])
            directory.chmod(0o2775)
            volume = next((each for each in pod.spec["volumes"] if each["name"] == name), {})
            if source := volume.get("secret"):
                for key, value in self._api.get("secret", source["secretName"])["data"].items():
                    (directory / key).write_bytes(b64decode(value))
                    (directory / key).chmod(source["defaultMode"])
        return directory
