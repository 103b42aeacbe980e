"""The autoscaler keeps workers running on a real Slurm cluster of one simulated host."""

import json
import socket
import sys
from pathlib import Path

import tomli_w

from tests.support.integration.cluster import FAKE_JOB, Cluster
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for

SLURM_CONF = """
ClusterName=test
SlurmctldHost={machine}(127.0.0.1)
SlurmUser=root
AuthInfo=socket={home}/munge.sock
StateSaveLocation={home}/slurm
SlurmdSpoolDir={home}/slurm
SlurmctldPidFile={home}/slurmctld.pid
SlurmdPidFile={home}/slurmd.pid
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
SlurmdParameters=config_overrides
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
KillWait=60
NodeName={machine} NodeAddr=127.0.0.1 CPUs=2 RealMemory=8000
PartitionName=low Nodes={machine} Default=YES PriorityTier=1
PartitionName=high Nodes={machine} PriorityTier=2
"""
POOL = {
    "name": "cpu",
    "target": 2,
    "profile": "laptop",
    "max_duration": "1h",
    "silent_timeout": "20s",
    "interval": "2s",
    "setup": ["env > environment"],
    "budget": {"max_price": 1, "hourly": 3, "total": 100},
    "env": {
        "RINGRIFT_DISCOVERY_MDNS": "false",
        "RINGRIFT_DISCOVERY_TAILSCALE": "false",
        "RINGRIFT_WORKER_COMMAND": f"{sys.executable},{FAKE_JOB},good,2",
        "RINGRIFT_WORKER_KINDS": "selfplay",
    },
}


def start_slurm(host: Host) -> None:
    home, machine = host.home, socket.gethostname().split(".")[0]
    (home / "slurm").mkdir()
    (home / "slurm.conf").write_text(SLURM_CONF.format(home=home, machine=machine))
    (home / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
    host.env["SLURM_CONF"] = str(home / "slurm.conf")
    host.run("mungekey", "--create", "--keyfile", "munge.key")
    files = {"key-file": "key", "socket": "sock", "pid-file": "pid", "seed-file": "seed"}
    options = [f"--{option}={home}/munge.{suffix}" for option, suffix in files.items()]
    host.start("munged", "--foreground", "--force", *options)
    wait_for("munged listens", (home / "munge.sock").exists)
    host.start("slurmctld", "-D")
    host.start("slurmd", "-D")
    wait_for("Slurm is ready", lambda: host.run("sinfo", "--noheader", "--format=%T") == "idle")


def test_pool_scales_up_and_down_through_a_preemption(network: Network, tmp_path: Path) -> None:
    cluster, login = Cluster(network), network.add_host("login")
    # Slurm kills a suspended job without SIGTERM, so its member leaves only by expiring.
    cluster.configure(ephemeral_timeout_s=45)
    start_slurm(login)
    login.run(RINGRIFT, "join", stdin=cluster.command("token", "create", "--role", "operator"))
    login.env["RUNPOD_API_KEY"] = "provider-secret"
    jobs, scratch = login.home / "jobs", network.directory / "scratch"
    scratch.mkdir()
    slurm = {"directory": "jobs", "scratch": str(scratch), "options": ["--mem=3000"]}
    (login.home / "pool.toml").write_text(tomli_w.dumps(POOL | {"slurm": slurm}))
    scale = (RINGRIFT, "fleet", "scale", "pool.toml")
    registered: set[str] = set()

    def list_jobs(*options: str) -> dict[str, str]:
        output = login.run("squeue", "--noheader", "--partition=low", "--format=%j %i", *options)
        return dict(line.split() for line in output.splitlines())

    def has_two_productive_workers(excluded: str) -> bool:
        state = cluster.state()
        registered.update(state.shards.rows)
        makers = {shard.maker for shard in state.shards.rows.values()}
        workers = {row.name for row in state.members.nodes() if row.id in makers}
        return len(workers) == 2 and excluded not in workers

    assert login.run(*scale).count("Would launch") == 2
    assert not list_jobs("--states=all")
    foreign = login.run("sbatch", "--parsable", "--hold", "--job-name=cpu-mine", "--wrap=true")

    login.start(*scale, "--apply")
    wait_for("two workers submit games", lambda: has_two_productive_workers(""))
    members = json.loads(cluster.command("status", "--json"))["members"]
    assert [m["cost_per_hour"] for m in members if m["provider"] == "slurm"] == [1, 1]
    for job in list_jobs("--states=running").values():
        assert "rr1." not in login.run("scontrol", "write", "batch_script", job, "-")
    assert "provider-secret" not in (jobs / "environment").read_text()

    # The autoscaler crashes, misses a preemption, and resumes from its ledger.
    login.process.kill()
    login.run("sbatch", "--partition=high", "--mem=100", "--wrap=sleep 5")
    (preempted,) = wait_for("a preemption", lambda: list_jobs("--states=preempted"))
    login.start(*scale, "--apply")
    wait_for("the preempted worker is replaced", lambda: has_two_productive_workers(preempted))

    hung, job = list_jobs("--states=running").popitem()
    login.run("scontrol", "suspend", job)
    wait_for("the hung worker is replaced", lambda: has_two_productive_workers(hung))

    login.process.kill()
    login.process.wait()
    result = json.loads(login.run(*scale, "--apply", "--size=0", "--json").splitlines()[-1])
    assert result["workers"] == [] and result["spent"] > 0
    assert list_jobs() == {"cpu-mine": foreign}
    state = cluster.state()
    assert sorted(row.id for row in state.members.nodes()) == sorted(state.voters)
    assert registered <= state.shards.rows.keys()
    assert cluster.files_missing_from_voters() == []
    assert not list(jobs.glob("*.token"))
    assert len(list(scratch.iterdir())) <= 1  # Only the killed job may leave its data behind.
    for path in jobs.glob("*.log"):
        log = path.read_text()
        assert "Traceback" not in log, f"{path.name}:\n{log}"
    print(f"All {len(state.shards.rows)} registered shards are on the voters")
