"""The image under podman, and the manifests on a real Kubernetes API server."""

import json
import stat
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.integration.hosts import Network, wait_for
from tests.support.integration.kubernetes import NAMESPACE, ApiServer, Kubelet, Pod
from tests.support.integration.podman import IMAGE, Podman, start_podman
from tests.support.integration.wheels import ROOT

MANIFESTS = ROOT / "deploy/kubernetes"
CHEAP_GAMES = {
    "configs": "hex8_2p",
    "games_per_shard": 4,
    "parallel_games": 8,
    "min_new_samples": 1_000_000,
    "max_new_samples": 1_000_000,
}


@pytest.fixture
def podman(network: Network) -> Iterator[Podman]:
    with start_podman(network.directory) as engine:
        engine.build_image()
        yield engine


def test_api_server_accepts_the_manifests(network: Network) -> None:
    api = ApiServer(network)
    for variant in ("base", "gpu"):
        api.kubectl("apply", "--warnings-as-errors", "--kustomize", MANIFESTS / variant)
        # Pod Security is enforced only for pods, which no controller creates here.
        for kind, name in (("statefulset", "ringrift-voter"), ("deployment", "ringrift-worker")):
            workload = api.get(kind, name)["spec"]
            spec = workload["template"]["spec"]
            for claim in workload.get("volumeClaimTemplates", ()):
                source = {"persistentVolumeClaim": {"claimName": name}}
                spec["volumes"].append({"name": claim["metadata"]["name"], **source})
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
            api.kubectl("create", "--dry-run=server", "--filename=-", stdin=json.dumps(pod))
    budget = api.get("poddisruptionbudget", "ringrift-voter")["spec"]
    assert budget["selector"] == api.get("statefulset", "ringrift-voter")["spec"]["selector"]

    misspelled = api.kubectl("kustomize", MANIFESTS / "base").replace("livenessProbe", "liveProbe")
    with pytest.raises(AssertionError, match="liveProbe"):
        api.kubectl("apply", "--dry-run=server", "--filename=-", stdin=misspelled)


def test_pods_form_a_cluster_and_play(network: Network, podman: Podman) -> None:
    assert podman.run("run", "--rm", "--network=none", "--entrypoint=id", IMAGE, "-u") == "10001"
    api = ApiServer(network)
    api.kubectl("apply", "--kustomize", MANIFESTS / "base")
    kubelet, voter_set = Kubelet(api, podman, network), api.get("statefulset", "ringrift-voter")
    voters = [kubelet.start(f"ringrift-voter-{ordinal}", voter_set) for ordinal in range(3)]

    def bootstrap() -> None:
        print(api.host.run(MANIFESTS / "bootstrap.sh", NAMESPACE, "root.pem"))

    def read_status() -> dict[str, Any]:
        return json.loads(kubelet.ringrift(voters[1], "status", "--json"))

    def count_games() -> int:
        return sum(config["games"] for config in read_status()["configs"])

    def wait_until_ready(*pods: Pod) -> None:
        for pod in pods:
            wait_for(f"{pod.name} is ready", lambda p=pod: kubelet.probe(p, "readinessProbe"))
            assert kubelet.probe(pod, "startupProbe") and kubelet.probe(pod, "livenessProbe")

    bootstrap()
    assert stat.S_IMODE((api.host.home / "root.pem").stat().st_mode) == 0o600
    assert not list(network.directory.glob("kubelet/*/tmp/root.pem"))
    wait_until_ready(*voters)
    settings = (f"pipeline.{name}={value}" for name, value in CHEAP_GAMES.items())
    kubelet.ringrift(voters[1], "config", "set", *settings)

    # Every voter returns with a new IP address, and the first voter stays down.
    assert [kubelet.delete(voter) for voter in voters] == [0, 0, 0]
    voters[1:] = [kubelet.start(voter.name, voter_set) for voter in voters[1:]]
    wait_until_ready(*voters[1:])

    worker = kubelet.start("ringrift-worker-a", api.get("deployment", "ringrift-worker"))
    wait_until_ready(worker)
    games = wait_for("the worker's games are registered", count_games, timeout_s=900)
    assert kubelet.delete(worker) == 0
    status = read_status()
    (member,) = [each for each in status["members"] if each["name"] == worker.name]
    assert member["left"] and count_games() >= games

    # The first voter lost its volume. It waits to be admitted instead of creating a cluster.
    (old,) = [each["id"] for each in status["members"] if each["name"] == voters[0].name]
    kubelet.delete_claim(voters[0])
    voters[0] = kubelet.start(voters[0].name, voter_set)
    kubelet.ringrift(voters[1], "operator", "raft", "remove-peer", old)
    wait_for("two voters remain", lambda: sum(m["votes"] for m in read_status()["members"]) == 2)
    kubelet.ringrift(voters[1], "operator", "revoke", old, "--confirm", voters[0].name)
    bootstrap()
    wait_until_ready(*voters)
    status = read_status()
    assert sum(each["votes"] for each in status["members"]) == 3
    assert count_games() >= games
