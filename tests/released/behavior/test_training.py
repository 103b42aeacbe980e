"""Training jobs in older state formats."""

import msgspec
import pytest
from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.pipeline.training import training_jobs as controller
from ringrift.cluster.pipeline.training.fine_tuning import MIN_GAMES
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS, PANELS
from ringrift.wire.presets import TRUNKS
from tests.cluster.pipeline.training.test_training import (
    LARGER,
    PIPELINE,
    fail_job,
    make_ledger,
    needs_gpu,
    plan_job,
    publish,
    trigger_job,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    make_abilities,
    make_boot,
    sha,
    shard,
    training,
    training_outcome,
)


def test_job_is_valid_for_very_large_sample_counts() -> None:
    ledger = Ledger.bootstrap(PANELS)
    many = msgspec.structs.replace(shard(1), full_rows=10**12, decisions=10**12)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=many))
    (due,) = controller.schedule_training(ledger.state, PIPELINE)
    assert c.decode_command(c.encode_command(due)) == due


def test_large_model_requires_a_gpu_if_one_is_reachable() -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    large = c.ImportNetwork(
        config=CONFIG, model=sha(7), bytes=27_000_000, parent=None, state=None, source="x", by="n"
    )
    ledger.do(large)
    ledger.register(1, games=MIN_GAMES)
    assert needs_gpu(ledger) is False
    for node, abilities in (
        ("g", make_abilities(gpu="H100")),
        ("s", make_abilities(gpu="H100", kinds=("selfplay",))),
    ):
        boot = msgspec.structs.replace(make_boot(), abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    assert needs_gpu(ledger) is True
    assert needs_gpu(ledger, "g") is False
    fail_job(ledger, trigger_job(ledger))
    for number in (3, 4):
        ledger.register(number)
    assert needs_gpu(ledger) is False  # The GPU may have caused the failure.
    ledger.publish(8)
    for number in (5, 6):
        ledger.register(number)
    assert needs_gpu(ledger) is False  # The new model is small.


def test_new_architecture_trains_on_all_games_and_starts_a_lineage() -> None:
    ledger = make_ledger(TRUNKS["tiny"], gpu="H100", state_format=LOOKAHEAD_MODELS)
    usual, needs_gpu = plan_job(ledger, PIPELINE)
    assert (usual.parent, usual.preset, needs_gpu) == (sha(7), UNSET, False)
    assert usual.new_rows == 480 - 160
    job, needs_gpu = plan_job(ledger, LARGER)
    assert (job.parent, job.preset, needs_gpu) == (None, "v3", True)
    assert (job.new_rows, len(job.shards)) == (480, 3)
    publish(ledger, 8, TRUNKS["v3"])
    for number in (4, 5, 6, 8, 9):
        ledger.register(number)
    again, _ = plan_job(ledger, LARGER)
    assert (again.parent, again.preset) == (sha(8), UNSET)


def test_gpu_preset_needs_a_gpu_and_a_known_current_architecture() -> None:
    for known, gpu in ((TRUNKS["tiny"], None), (None, "H100")):
        job, needs_gpu = plan_job(
            make_ledger(known, gpu=gpu, state_format=LOOKAHEAD_MODELS), LARGER
        )
        assert (job.parent, job.preset, needs_gpu) == (sha(7), UNSET, False)
    small = msgspec.structs.replace(PIPELINE, network="v2")
    job, needs_gpu = plan_job(
        make_ledger(TRUNKS["tiny"], gpu=None, state_format=LOOKAHEAD_MODELS), small
    )
    assert (job.parent, job.preset, needs_gpu) == (None, "v2", False)


@pytest.mark.parametrize("network", ["", "scout", "v3"])
@pytest.mark.parametrize(
    ("config", "state_format", "preset"),
    [
        ("hex8_2p", LOOKAHEAD_MODELS, "scout"),
        ("square8_4p", LOOKAHEAD_MODELS, "scout"),
        ("square19_2p", LOOKAHEAD_MODELS, UNSET),
        ("hex8_2p", LOOKAHEAD_MODELS - 1, UNSET),
    ],
)
def test_cpu_clusters_start_small_boards_with_scout_once_supported(
    network, config, state_format, preset
) -> None:
    ledger = Ledger.bootstrap(state_format=state_format)
    ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    for number in (1, 2, 3):
        facts = msgspec.structs.replace(shard(number), config=config)
        ledger.do(c.ImportGames(shard=facts, written_ms=7, source="elsewhere", by="n"))
    job, _ = plan_job(ledger, msgspec.structs.replace(PIPELINE, configs=(config,), network=network))
    assert (job.parent, job.preset) == (None, preset)


def test_job_too_slow_for_a_cpu_keeps_its_gpu_requirement() -> None:
    ledger = make_ledger(TRUNKS["v3"], gpu=None, state_format=LOOKAHEAD_MODELS)
    model = msgspec.structs.replace(training_outcome(sha(8)), bytes=27_000_000)
    item = ledger.add(training((sha(1),), games=160), priority=999)
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=model))
    ledger.register(4)
    ledger.register(5)
    assert not plan_job(ledger, PIPELINE)[1]
    slow = msgspec.structs.replace(PIPELINE, timeout_factor=1e-3)
    assert plan_job(ledger, slow)[1]
    timeouts = LeaseTimeouts(claim_s=1e9, session_s=1e9, overrun_s=1e9, unclaimed_s=1.0)
    leases = LeaseTable(timeouts)
    for command in controller.schedule_training(ledger.state, slow):
        ledger.do(command)
    for now in (0.0, 1e6):
        assert leases.relax_constraints(1, ledger.state, now) == []
