"""Break one thing at a time, and assert that exactly one check reports it."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from importlib import metadata
from types import SimpleNamespace
from typing import Any, NamedTuple

import httpx
import pytest
from msgspec.structs import replace

from ringrift.client import transport
from ringrift.doctor import context, discovery, engine, gpu, machine, network
from ringrift.doctor.catalog import CHECKS
from ringrift.node.worker import answer_check, gpu_diagnosis
from ringrift.settings import hardware
from ringrift.settings.location.join_addresses import save_join_address
from ringrift.wire import certificates, views
from ringrift.wire.check import StageResult
from ringrift.wire.job import CheckWorkload, SelfplayJob
from ringrift.wire.join import Place
from ringrift.wire.problems.kinds import KINDS
from ringrift.wire.views import FixStep
from tests.support.doctor_site import (
    DAY_S,
    ENGINE_REPORT,
    NAMES,
    PROFILE,
    TORCH_RESULT,
    Site,
    days_ago,
    list_flagged,
    open_site,
)
from tests.support.node.net.peer_server import reserve_closed_port
from tests.support.processes import open_process

Breakage = Callable[[Site], object]


class Fault(NamedTuple):
    check: str
    state: str
    text: str
    apply: Breakage


FAULTS: list[Fault] = []


def fault(check: str, state: str, text: str) -> Callable[[Breakage], Breakage]:
    """Register a breakage that only `check` must report, in `state` and mentioning `text`."""

    def register(apply: Breakage) -> Breakage:
        FAULTS.append(Fault(check, state, text, apply))
        return apply

    return register


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with open_site(monkeypatch) as opened:
        yield opened


@fault("torch", "failed", "libtorch is missing")
def torch_cannot_be_imported(site: Site) -> None:
    (site.directory / "torch.py").write_text("raise ImportError('libtorch is missing')")
    site.patch.setenv("PYTHONPATH", str(site.directory))
    site.enable_torch_probe()


@fault("torch", "failed", "error of 0.5")
def torch_computes_incorrectly(site: Site) -> None:
    site.patch.setattr(machine, "run_script", lambda *_, **__: TORCH_RESULT | {"error": 0.5})


def report_stages(site: Site, *results: StageResult) -> None:
    async def diagnose_gpus(*arguments: Any) -> gpu_diagnosis.Diagnosis:
        workload = CheckWorkload(SelfplayJob("hex8_2p", "0" * 32, 1, "out"), "v3")
        by_gpu = dict.fromkeys(arguments[2], results)
        return gpu_diagnosis.Diagnosis(workload, StageResult("cpu_selfplay"), by_gpu)

    site.patch.setattr(gpu_diagnosis, "diagnose_gpus", diagnose_gpus)


@fault("gpu", "warning", "RINGRIFT_GPU_GRAPHS=false")
def cuda_graphs_are_wrong(site: Site) -> None:
    site.patch.setattr(hardware, "detect_gpus", lambda: ("GPU",))
    site.patch.setenv("CUDA_VISIBLE_DEVICES", "0")
    report_stages(site, StageResult("graphs", "x"))


def report_answers(site: Site, failure: answer_check.CheckFailure) -> None:
    async def check_without_node(*_: object) -> answer_check.CheckFailure:
        return failure

    site.patch.setattr(answer_check, "check_without_node", check_without_node)


@fault("answers", "failed", "differs from the stored answer")
def model_computes_noise(site: Site) -> None:
    error = "the output differs from the stored answer"
    report_answers(site, answer_check.CheckFailure(error, "wrong_answer"))


@fault("answers", "warning", "noise")
def mismatch_is_accepted(site: Site) -> None:
    site.patch.setenv("RINGRIFT_WORKER_WRONG_ANSWERS", "warn")
    report_answers(site, answer_check.CheckFailure("noise", "wrong_answer"))


@fault("answers", "warning", "out of memory")
def gpu_is_full(site: Site) -> None:
    report_answers(site, answer_check.CheckFailure("CUDA out of memory", "gpu_busy"))


@fault("gpu", "warning", "nvidia-smi")
def profile_expects_a_missing_gpu(site: Site) -> None:
    site.patch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    site.patch.setenv("RINGRIFT_NODE_GPU", "true")


@fault("shared-memory", "warning", "--shm-size")
def container_has_little_shared_memory(site: Site) -> None:
    site.patch.setattr(hardware, "detect_gpus", lambda: ("GPU", "GPU"))
    site.patch.setenv("CUDA_VISIBLE_DEVICES", "0,1")
    report_stages(site)
    site.patch.setattr(gpu, "SHARED_MEMORY", site.directory)
    site.patch.setattr(gpu, "MIN_SHARED_MEMORY_BYTES", 1 << 60)


@fault("python", "failed", "3.14 to 3.15")
def python_is_too_old(site: Site) -> None:
    site.patch.setattr(machine, "sys", SimpleNamespace(version_info=(3, 10, 2)))


@fault("packages", "failed", "absent-package is missing")
def package_is_missing(site: Site) -> None:
    site.patch.setattr(metadata, "requires", lambda _: ["absent-package"])


@fault("cpu", "warning", "more than twice")
def cpu_is_overloaded(site: Site) -> None:
    site.patch.setattr(os, "getloadavg", lambda: (1e4, 1e4, 1e4))


@fault("memory", "failed", "killed")
def memory_is_low(site: Site) -> None:
    site.set_free_memory(1)


@fault("disk", "failed", "claims no work")
def disk_is_full(site: Site) -> None:
    site.patch.setattr(
        "shutil.disk_usage", lambda _: SimpleNamespace(free=machine.GB, total=10**12)
    )


@fault("cache-directory", "failed", "XDG_CACHE_HOME")
def no_persistent_cache_is_writable(site: Site) -> None:
    site.paths.cache.touch()
    site.patch.delenv("NUMBA_CACHE_DIR", raising=False)
    for variable in ("HOME", "XDG_CACHE_HOME"):
        site.patch.setenv(variable, str(site.profile))


@fault("kernel-cache", "warning", "--fix")
def kernel_file_is_damaged(site: Site) -> None:
    report = replace(ENGINE_REPORT, damaged=("/cache/a.nbc",), replay=None)
    site.patch.setattr(context, "probe_engine", lambda _: report)


@fault("kernel-cache", "warning", "11 of 12")
def kernels_are_missing(site: Site) -> None:
    site.stop_node()
    site.patch.setattr(context, "probe_engine", lambda _: replace(ENGINE_REPORT, missing=("rows",)))


@fault("golden-games", "failed", "step 3: hash")
def engine_replays_differently(site: Site) -> None:
    report = replace(ENGINE_REPORT, replay=engine.Replay(9, 106, 2, ("step 3: hash",), 0.3))
    site.patch.setattr(context, "probe_engine", lambda _: report)


@fault("data-directory", "warning", "chmod go-w")
def directory_is_world_writable(site: Site) -> None:
    site.data.chmod(0o777)


@fault("data-directory", "failed", "chown -R")
def file_was_created_with_sudo(site: Site) -> None:
    # Permissions cannot be used here, because the tests may run as root.
    access, path = os.access, site.data / "lock"
    path.touch()
    site.patch.setattr(os, "access", lambda each, mode: each != path and access(each, mode))


@fault("socket-path", "failed", "too long")
def directory_path_is_too_long(site: Site) -> None:
    site.stop_node()
    site.uninstall_service()
    site.data = site.data.rename(site.directory / ("x" * 100))
    site.install_service("system")


@fault("socket", "failed", "not a socket")
def socket_path_is_a_directory(site: Site) -> None:
    site.stop_node()
    site.paths.socket.mkdir()


@fault("raft-log", "failed", "vote file")
def vote_file_is_corrupt(site: Site) -> None:
    site.paths.log.mkdir()
    (site.paths.log / "vote").write_bytes(b"\0" * 20)


@fault("credentials", "failed", "operator authority")
def certificate_expired(site: Site) -> None:
    site.reissue(age_days=31)
    site.fail_loop("credentials", "the certificate is valid for -1.0 days")


@fault("credentials", "failed", "ringrift join")
def operator_certificate_expired(site: Site) -> None:
    site.become_operator(age_days=31)


@fault("credentials", "failed", "clock")
def certificate_is_not_valid_yet(site: Site) -> None:
    site.reissue(age_days=-3)


@fault("credentials", "warning", "renewal is overdue")
def certificate_was_not_renewed(site: Site) -> None:
    site.reissue(age_days=25)


@fault("credentials", "failed", "node.key does not match node.pem")
def key_belongs_to_another_certificate(site: Site) -> None:
    (site.paths.tls / "node.key").write_bytes(certificates.encode_key(certificates.generate_key()))


@fault("credentials", "failed", "does not lead to root.pem")
def root_belongs_to_another_cluster(site: Site) -> None:
    root = certificates.create_root(days_ago(0)).certificate
    (site.paths.tls / "root.pem").write_bytes(certificates.encode_certificates(root))


@fault("credentials", "failed", "belongs to bellows-1")
def certificate_was_copied_from_another_node(site: Site) -> None:
    site.reissue("bellows-1")


@fault("credentials", "failed", "not a PEM certificate")
def certificate_is_truncated(site: Site) -> None:
    os.truncate(site.paths.tls / "node.pem", 100)


@fault("credentials", "failed", "cannot read")
def certificate_was_deleted(site: Site) -> None:
    (site.paths.tls / "node.pem").unlink()


@fault("credentials", "failed", "signer.key does not match")
def signing_key_belongs_to_another_certificate(site: Site) -> None:
    (site.paths.tls / "signer.key").write_bytes((site.paths.tls / "node.key").read_bytes())


@fault("credentials", "warning", "expires in 30 d")
def signing_certificate_expires_soon(site: Site) -> None:
    site.reissue(signer_age_days=700)


@fault("credentials", "failed", "signing certificate expired")
def signing_certificate_expired(site: Site) -> None:
    site.reissue(signer_age_days=740)


@fault("key-permissions", "warning", "signer.key has mode 0644")
def key_is_world_readable(site: Site) -> None:
    (site.paths.tls / "signer.key").chmod(0o644)


@fault("proxy", "failed", "***@127.0.0.1")
def proxy_is_stopped(site: Site) -> None:
    closed = site.stack.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    url = f"http://user:secret@127.0.0.1:{closed.getsockname()[1]}"
    site.patch.setenv("RINGRIFT_PEERS_PROXY", url)


@fault("tailscale", "warning", "not installed")
def tailscale_is_needed_but_not_installed(site: Site) -> None:
    site.patch.setenv("RINGRIFT_PEERS_ADVERTISE", "anvil.example.ts.net")


@fault("tailscale", "warning", "start tailscaled")
def tailscale_daemon_is_stopped(site: Site) -> None:
    site.install_tailscale("exit 1")


@fault("tailscale", "warning", "tailscale up")
def tailscale_is_down(site: Site) -> None:
    site.install_tailscale(BackendState="Stopped")


@fault("tailscale", "failed", "tailscale login")
def tailscale_is_needed_but_logged_out(site: Site) -> None:
    site.patch.setenv("RINGRIFT_PEERS_ADVERTISE", "100.64.0.7")
    site.install_tailscale(BackendState="NeedsLogin")


@fault("tailscale", "warning", "expires in 3 d")
def tailscale_key_expires_soon(site: Site) -> None:
    site.install_tailscale(Self={"KeyExpiry": days_ago(-3).isoformat()})


@fault("tailscale", "warning", "key expired")
def tailscale_key_expired(site: Site) -> None:
    site.install_tailscale(BackendState="NeedsLogin", Self={"KeyExpiry": days_ago(1).isoformat()})


@fault("tailscale", "warning", "RINGRIFT_PEERS_PROXY")
def tailscale_userspace_mode_has_no_proxy(site: Site) -> None:
    site.install_tailscale(TUN=False)


@fault("tailscale", "warning", "cannot parse")
def tailscale_prints_invalid_output(site: Site) -> None:
    site.install_tailscale("echo nonsense")
    site.fail_loop("tailscale", "cannot parse tailscale status")


@fault("mdns", "failed", "cannot multicast")
def running_node_cannot_multicast(site: Site) -> None:
    site.fail_loop("mdns", "cannot multicast on eth9")


@fault("mdns", "failed", "'absent0' does not exist")
def mdns_interface_is_missing(site: Site) -> None:
    site.stop_node()
    site.patch.setenv("RINGRIFT_DISCOVERY_INTERFACES", "absent0")


@fault("mdns", "failed", "exclusively")
def mdns_port_is_held(site: Site) -> None:
    site.stop_node()
    holder = site.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    holder.bind((discovery.MDNS_GROUP, 0))
    site.patch.setattr(discovery, "MDNS_PORT", holder.getsockname()[1])


@fault("voters", "warning", "connection refused")
def voter_port_is_closed(site: Site) -> None:
    site.peers["crucible"].stop()
    site.add_problem("node_away", about="crucible-1")


@fault("voters", "warning", "no response within")
def voter_does_not_respond(site: Site) -> None:
    silent = site.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    site.update_member("crucible", addresses=(f"127.0.0.1:{silent.getsockname()[1]}",))
    site.patch.setattr(network, "CONNECT_TIMEOUT_S", 0.5)


@fault("voters", "warning", "a different member responded")
@fault("voters", "warning", "operator rejoin")
def voter_address_belongs_to_another_node(site: Site) -> None:
    site.peers["crucible"].tls = site.create_tls("bellows")


@fault("voters", "warning", "certificate has expired")
def voter_presents_an_expired_certificate(site: Site) -> None:
    site.peers["crucible"].tls = site.create_tls("crucible", age_days=31)


@fault("voters", "failed", "0 of 2 voters")
def stopped_node_reaches_no_voter(site: Site) -> None:
    site.stop_node()
    for server in site.peers.values():
        server.stop()


@fault("voters", "warning", "0 of 2 other voters, at the saved addresses")
def node_without_the_cluster_state_reaches_no_voter(site: Site) -> None:
    site.update(members=())
    for server in site.peers.values():
        server.stop()


@fault("voters", "warning", "1 of 2 other voters")
def only_the_address_of_the_join_works(site: Site) -> None:
    save_join_address(site.paths, Place(*site.peers["bellows"].server_address))
    closed = site.stack.enter_context(reserve_closed_port())
    for name in site.peers:
        site.update_member(name, addresses=(f"127.0.0.1:{closed}",))


@fault("voters", "failed", "seeds.json")
def saved_addresses_are_damaged(site: Site) -> None:
    site.stop_node()
    site.paths.seeds.write_text("{")


@fault("inbound", "failed", "peers cannot connect to anvil")
def voter_fails_dial_back_tests(site: Site) -> None:
    figures = {"status": "unknown", "dial_back": "unknown", "dial_back_failures": 2}
    site.set_loop("reachability", figures=figures)


@fault("inbound", "failed", "operator role crucible node")
def another_voter_is_behind_nat(site: Site) -> None:
    site.update_node("crucible", inbound=False)


@fault("inbound", "failed", "no working relay")
def worker_behind_nat_has_no_relay(site: Site) -> None:
    site.update_node("anvil", inbound=False, votes=False)
    site.update(alive_peers=0)


@fault("profile", "failed", "RINGRIFT_HTTP_PORT")
def variable_is_misspelled(site: Site) -> None:
    site.patch.setenv("RINGRIFT_HTTP_PROT", "1")


@fault("settings", "failed", "RINGRIFT_PROMOTION_MINIMUM_OPENINGS")
def variable_conflicts_with_profile(site: Site) -> None:
    site.profile.write_text(f"{PROFILE}[pipeline]\nevaluation_openings = 30\n")
    site.patch.setenv("RINGRIFT_PROMOTION_MINIMUM_OPENINGS", "31")


@fault("settings", "failed", "config set promotion.minimum_games")
def cluster_setting_conflicts_with_profile(site: Site) -> None:
    site.share_setting("promotion.minimum_games", 100_000)
    site.set_loop("settings-check", healthy=False)
    site.add_problem("settings_conflict", about="anvil-1", loops=("settings-check",))


@fault("settings", "warning", "RINGRIFT_PIPELINE_BATCH_SIZE sets 32, but the cluster uses 128")
def cluster_setting_overrides_variable(site: Site) -> None:
    site.patch.setenv("RINGRIFT_PIPELINE_BATCH_SIZE", "32")
    site.share_setting("pipeline.batch_size", 128)


@fault("settings", "warning", "test.toml:6 sets hex8_2p,hex8_3p")
def cluster_setting_overrides_profile_file(site: Site) -> None:
    site.profile.write_text(f'{PROFILE}[pipeline]\nconfigs = ["hex8_2p", "hex8_3p"]\n')
    site.share_setting("pipeline.configs", ["hex8_2p"])


@fault("status-port", "failed", f"process {os.getpid()}")
def status_port_is_taken(site: Site) -> None:
    site.serve(8770 + site.offset, {})


@fault("sentinel-port", "failed", "--port-offset")
def sentinel_port_is_taken(site: Site) -> None:
    site.serve(8790 + site.offset, {})


@fault("peer-port", "failed", "is in use")
def peer_port_is_taken(site: Site) -> None:
    site.serve(8775 + site.offset, {})


@fault("peer-port", "failed", "peers.listen")
def listen_address_is_not_local(site: Site) -> None:
    site.patch.setenv("RINGRIFT_PEERS_LISTEN", "192.0.2.1")


@fault("health", "failed", "slow disk")
def background_loop_fails(site: Site) -> None:
    site.fail_loop("history", "slow disk")


@fault("health", "failed", "no quorum")
def quorum_is_lost(site: Site) -> None:
    site.update(voter_quorum_ok=False, healthy=False, reason="no leader")
    site.add_problem("quorum_lost", severity="problem")
    site.serve_sentinel(resilience_level="CRITICAL")


@fault("health", "failed", "still starting")
def node_refuses_the_request(site: Site) -> None:
    site.responses["/status"] = views.ErrorView(error="still starting")


@fault("health", "failed", "did not respond")
def node_is_hung(site: Site) -> None:
    site.stop_node()
    site.stack.enter_context(socket.create_server(str(site.paths.socket), family=socket.AF_UNIX))
    site.patch.setattr(transport, "_TIMEOUT", httpx.Timeout(0.2))


@fault("health", "warning", "blocked for 900 ms")
def event_loop_lags(site: Site) -> None:
    site.update_node("anvil", loop_lag_ms=900.0)
    site.add_problem("loop_lags", about="anvil-1", because="it was blocked for 900 ms")


@fault("health", "failed", "Cannot connect")
def remote_node_is_stopped(site: Site) -> None:
    site.become_operator()
    site.peers["anvil"].stop()


@fault("model-size", "warning", "pins tiny")
def gpu_trains_small_models(site: Site) -> None:
    report_stages(site)
    site.patch.setattr(hardware, "detect_gpus", lambda: ("GPU",))
    site.share_setting("pipeline.network", "tiny")


@fault("sentinel", "failed", "last exit: killed")
def sentinel_has_no_responsive_node(site: Site) -> None:
    site.serve_sentinel(node_answers=False)


@fault("sentinel", "warning", "20 s ago (killed)")
def node_crashed_recently(site: Site) -> None:
    site.serve_sentinel(last_restart_age_s=20.0)


@fault("certificates", "warning", "crucible expires in 4 d")
def peer_does_not_renew(site: Site) -> None:
    site.update_node("crucible", certificate_expires_s=4 * DAY_S)
    site.add_problem("loop_fails", about="crucible-1", loops=("credentials",))


@fault("certificates", "failed", "expired on crucible")
def peer_certificate_expired(site: Site) -> None:
    site.update_node("crucible", certificate_expires_s=-1.0)


@fault("signers", "warning", "On bellows: `ringrift operator authority")
def only_one_voter_can_sign(site: Site) -> None:
    site.update_node("bellows", signer=False)
    advice = "On bellows: `ringrift operator authority`"
    site.add_problem("single_signer", fix=(FixStep("", shell=advice),))


@fault("signers", "failed", "start a signer")
def only_signer_is_down(site: Site) -> None:
    site.update_node("anvil", signer=False)
    site.update_node("bellows", alive=False)


@fault("clocks", "warning", "crucible is 5 min behind")
def peer_clock_is_behind(site: Site) -> None:
    site.update_node("crucible", clock_offset_s=-300.0)
    site.add_problem("clock_skew", about="crucible-1", because="crucible is 5 min behind")


@fault("clocks", "failed", "anvil is 2 h ahead")
def own_clock_is_ahead(site: Site) -> None:
    site.update_node("bellows", "crucible", clock_offset_s=-7200.0)
    advice = views.Advice("clock_skew", "", ())
    site.set_loop("credentials", healthy=False, advice=advice)
    site.add_problem(
        "clock_skew", about="anvil-1", severity="problem", because="anvil is 2 h ahead"
    )


@fault("clocks", "warning", "this machine is 10 min ahead")
def operator_clock_is_ahead(site: Site) -> None:
    site.become_operator()
    site.update(at=time.time() - 600)


@fault("versions", "warning", "0.1.0 on crucible")
def builds_differ(site: Site) -> None:
    site.update_node("crucible", version="0.1.0")


@fault("versions", "warning", "is not supported by crucible")
def node_blocks_the_format_upgrade(site: Site) -> None:
    site.update(active_format=9)
    site.update_member("crucible", supported_format=9)


@fault("versions", "failed", "exits until it is upgraded")
def node_lacks_the_active_format(site: Site) -> None:
    site.update_member("crucible", supported_format=9)


@fault("versions", "warning", "anvil runs 9.0.0")
def command_and_node_differ(site: Site) -> None:
    site.update(build="9.0.0+abcdef0")
    site.update_node(*NAMES, version="9.0.0+abcdef0")


@fault("workers", "warning", "worker.kinds")
def no_node_trains(site: Site) -> None:
    site.update_node(*NAMES, kinds=("selfplay", "evaluation"))
    site.add_problem("nobody_can")


@fault("workers", "warning", "undrain such a node")
def only_worker_is_drained(site: Site) -> None:
    site.update_node("anvil", "bellows", kinds=())
    site.update_node("crucible", mode="drained")


@fault("replicas", "warning", "1 of 9 files below")
def files_are_under_replicated(site: Site) -> None:
    site.update(replicas=replace(site.status.replicas, under_replicated=1, fewest=1))


@fault("replicas", "warning", "start crucible")
def replica_target_dropped_with_a_node(site: Site) -> None:
    site.update_node("crucible", alive=False)
    site.update(replicas=replace(site.status.replicas, wanted=1, fewest=1))


@fault("replicas", "failed", "2 of 9 files unavailable")
def files_are_lost(site: Site) -> None:
    site.update(replicas=replace(site.status.replicas, under_replicated=2, unavailable=2, fewest=0))
    site.fail_loop("copies", "2 files are unavailable")


@fault("backups", "warning", "backup.to")
def cluster_has_no_backups(site: Site) -> None:
    site.update(backups=())


@fault("backups", "warning", "3 h old on anvil")
def backup_is_overdue(site: Site) -> None:
    site.update(backups=(replace(site.status.backups[0], age_s=3 * 3600.0),))


@fault("backups", "failed", "3 d old")
def backup_is_days_old(site: Site) -> None:
    site.update(backups=(replace(site.status.backups[0], age_s=3 * DAY_S),))


@fault("backups", "warning", "none yet on anvil")
def backup_never_completed(site: Site) -> None:
    site.update(backups=(replace(site.status.backups[0], age_s=None),))


@fault("reboot", "warning", "service install --data")
def no_service(site: Site) -> None:
    site.uninstall_service()


@fault("reboot", "warning", "sudo systemctl enable ringrift.service")
def service_is_disabled(site: Site) -> None:
    site.systemd.enabled.clear()


@fault("reboot", "warning", "sudo loginctl enable-linger")
def user_unit_does_not_linger(site: Site) -> None:
    site.uninstall_service()
    site.install_service("user")


@fault("backups", "failed", "access denied")
def backup_destination_refuses(site: Site) -> None:
    site.fail_loop("backup", "access denied")


@fault("problems", "failed", "ringrift work retry 57")
def work_item_failed(site: Site) -> None:
    site.add_problem(
        "work_failed", severity="problem", fix=(FixStep("", shell="ringrift work retry 57"),)
    )


@pytest.mark.extended
@pytest.mark.parametrize("broken", FAULTS, ids=lambda each: each.apply.__name__)
def test_only_the_responsible_check_reports_a_fault(site: Site, broken: Fault) -> None:
    broken.apply(site)
    results = site.diagnose()
    assert list_flagged(results) == {broken.check: broken.state}, results
    result = results[broken.check]
    assert result.cause and result.fix
    assert broken.text in f"{result.value} {result.cause} {result.fix}"
    assert "secret" not in repr(results)


def test_every_listed_check_has_a_fault() -> None:
    assert {each.check for each in FAULTS} == {spec.id for spec in CHECKS}


@pytest.mark.extended
def test_healthy_cluster_passes(site: Site) -> None:
    site.install_tailscale(Self={"KeyExpiry": days_ago(-90).isoformat()})
    site.serve_sentinel()
    states = {name: result.state for name, result in site.diagnose().items()}
    not_passed = {name: state for name, state in states.items() if state != "ok"}
    assert not_passed == dict.fromkeys(
        ("raft-log", "proxy", "model-size", "gpu", "shared-memory"), "not applicable"
    )


def test_exposed_status_port_is_mentioned(site: Site) -> None:
    site.patch.setattr("ringrift.doctor.ports._try_binding", lambda host, port: None)
    assert "exposed" not in site.diagnose("status-port")["status-port"].value
    site.patch.setenv("RINGRIFT_HTTP_LISTEN", "127.0.0.2")
    results = site.diagnose("status-port")
    assert not list_flagged(results)
    assert "exposed on 127.0.0.2" in results["status-port"].value


def test_ephemeral_worker_needs_no_service(site: Site) -> None:
    site.uninstall_service()
    site.update(ephemeral=True)
    assert site.diagnose("reboot")["reboot"].state == "not applicable"


def test_container_needs_no_service(site: Site) -> None:
    site.patch.setattr("ringrift.deploy.service.detect_manager", lambda: None)
    site.patch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    assert site.diagnose("reboot")["reboot"].state == "not applicable"


def test_stopped_member_passes(site: Site) -> None:
    site.stop_node()
    results = site.diagnose()
    assert list_flagged(results) == {}
    assert results["voters"].state == results["mdns"].state == "ok"


def test_standalone_node_gets_no_cluster_warnings(site: Site) -> None:
    site.become_standalone()
    site.install_tailscale(TUN=False)
    site.patch.setattr(context, "probe_engine", lambda _: replace(ENGINE_REPORT, missing=("rows",)))
    assert {result.state for result in site.diagnose().values()} == {"ok", "not applicable"}


def test_port_offset_of_an_unresponsive_node_comes_from_its_command_line(site: Site) -> None:
    site.stop_node()
    command = ["sh", "-c", "read line", "--data", str(site.data), "--port-offset", "4321"]
    with open_process(command, stdin=subprocess.PIPE) as process:
        site.paths.lock.write_text(f"{process.pid}\n")
        site.offset = 0
        assert context.Context(site.installation).port_offset == 4321


def test_worker_behind_nat_passes_with_relays(site: Site) -> None:
    site.update_node("anvil", inbound=False, votes=False)
    result = site.diagnose("inbound")["inbound"]
    assert result.state == "ok" and "relays" in result.value


def test_one_working_address_is_enough_for_a_voter(site: Site) -> None:
    silent = site.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    ports = (silent.getsockname()[1], site.ports["bellows"], site.ports["crucible"])
    site.update_member("crucible", addresses=tuple(f"127.0.0.1:{port}" for port in ports))
    assert site.diagnose("voters")["voters"].state == "ok"


def test_userspace_tailscale_passes_with_a_proxy(site: Site) -> None:
    site.install_tailscale(TUN=False)
    site.patch.setenv("RINGRIFT_PEERS_PROXY", "socks5://localhost:1055")
    assert site.diagnose("tailscale")["tailscale"].state == "ok"


def test_files_of_running_jobs_may_still_be_replicating(site: Site) -> None:
    site.update_node("anvil", items=2)
    site.update(replicas=replace(site.status.replicas, under_replicated=2, fewest=1))
    assert site.diagnose("replicas")["replicas"].state == "ok"


def test_values_that_are_not_reported_yet_are_unknown(site: Site) -> None:
    fields = ("inbound", "clock_offset_s", "certificate_expires_s", "signer", "kinds")
    site.update_node(*NAMES, **dict.fromkeys(fields))
    site.update(replicas=None, active_format=None, loops=())
    results = site.diagnose()
    assert list_flagged(results) == {}
    expected = {spec.id for spec in CHECKS if spec.family == "cluster"} | {"inbound"}
    expected.remove("backups")
    assert {name for name, result in results.items() if result.state == "unknown"} == expected


def test_failing_loop_is_reported_if_no_selected_check_explains_it(site: Site) -> None:
    site.fail_loop("mdns", "cannot multicast")
    assert list_flagged(site.diagnose("health")) == {"health": "failed"}


@pytest.mark.extended
def test_warning_does_not_hide_a_severe_problem(site: Site) -> None:
    site.update_node(*NAMES, kinds=())
    site.add_problem("nobody_can", severity="problem")
    assert list_flagged(site.diagnose()) == {"workers": "failed"}


def test_doctor_does_not_suggest_running_itself(site: Site) -> None:
    step = views.FixStep(text="Find the cause", command=("doctor",), node="anvil-1")
    site.add_problem("work_failed", fix=(step,))
    assert "ringrift doctor" not in site.diagnose("problems")["problems"].fix


@pytest.mark.extended
@pytest.mark.parametrize(("about", "check"), [("anvil-1", "disk"), ("crucible-1", "problems")])
def test_machine_check_shows_only_the_problems_of_its_own_node(
    site: Site, about: str, check: str
) -> None:
    site.add_problem("disk_full", about=about, severity="problem")
    site.become_operator()
    assert list_flagged(site.diagnose()) == {check: "failed"}


def test_catalog_names_only_existing_checks() -> None:
    assert {kind.check for kind in KINDS.values()} <= {spec.id for spec in CHECKS}
