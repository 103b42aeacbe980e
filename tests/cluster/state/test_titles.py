"""Both titles have a holder, and a rollback, withdrawal or loss moves only what it must."""

import pytest
from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.expiry import LOST_CHAMPION_TIMEOUT_S
from ringrift.cluster.pipeline.models.cpu_champions import appoint_cpu_champions
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.titles import CPU_CHAMPION, GPU_MODEL_BYTES, get_title
from ringrift.node.controllers import create_lease_table
from ringrift.settings.schema import Settings
from ringrift.wire.actions import SetChampion
from ringrift.wire.presets import GPU_ONLY_PRESETS, PARAMETERS
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG
from tests.support.node.api.operator_actions import perform


@pytest.fixture
def cluster():
    """Generation 1 is `first`, 3 is the GPU champion, and 2 and then 4 won the CPU title."""
    cluster = Cluster(gpu_network="v2")
    cluster.first = cluster.row.champion
    cluster.add_gpu()
    for node in ("n", "gpu"):
        cluster.do(c.PassCheck(node=node, boot=1))
    models = cluster.train()
    cluster.promote(models["gpu"])
    win_cpu_title(cluster, models[""])
    win_cpu_title(cluster, cluster.train(frozenset({"gpu"}))[""])
    assert list_generations(cluster) == (3, 4)
    return cluster


def win_cpu_title(cluster, model):
    holder = cluster.row.cpu_champion
    verdict = Verdict("promoted", holder, (), "")
    cluster.do(
        c.SetCpuChampion(config=CONFIG, model=model, previous=holder, reason="", verdict=verdict)
    )


def list_generations(cluster):
    """Return the generations of the champion and of the CPU champion."""
    rows = cluster.state.models.rows
    holders = (cluster.row.champion, cluster.row.cpu_champion)
    return tuple(rows[it].generation if it else None for it in holders)


def operate(cluster, model=None, title=UNSET):
    return perform(cluster.ledger, SetChampion(config=CONFIG, model=model, title=title)).text


def lose(cluster, *models):
    for node in ("n", "gpu"):
        cluster.do(c.ReportFiles(node=node, lacks=models))


def test_size_separates_the_presets_that_need_a_gpu():
    large = {name for name, count in PARAMETERS.items() if 4 * count >= GPU_MODEL_BYTES}
    assert large == GPU_ONLY_PRESETS


def test_cpu_champion_replaces_a_rolled_back_gpu_champion(cluster):
    assert cluster.state.find_restored_champion(CONFIG) == cluster.row.cpu_champion
    assert operate(cluster).endswith(
        "The champion changes from generation 3 to generation 4. "
        "The served model (cpu-champion) stays generation 4"
    )
    assert cluster.plan()[""].payload.parent == cluster.row.champion
    assert cluster.state.models.rows[cluster.row.champion].promoted


def test_further_rollbacks_retrace_the_cpu_title(cluster):
    for expected in (4, 2, 1, None):
        text = operate(cluster)
        assert list_generations(cluster) == (expected, expected)
    assert text.endswith("The served model (cpu-champion) changes from generation 1 to none")


def test_rollback_of_the_cpu_champion_reports_both_titles(cluster):
    assert operate(cluster, title=CPU_CHAMPION).endswith(
        "The champion stays generation 3. "
        "The served model (cpu-champion) changes from generation 4 to generation 2"
    )


def test_rollback_withdraws_a_served_descendant(cluster):
    win_cpu_title(cluster, cluster.train()["gpu"])
    operate(cluster)
    assert list_generations(cluster) == (4, 4)


def test_rollback_undoes_a_manual_promotion_for_both_titles(cluster):
    operate(cluster, cluster.first)
    assert list_generations(cluster) == (1, 1)
    operate(cluster)
    assert list_generations(cluster) == (3, 4)
    assert not cluster.state.models.rows[cluster.row.cpu_champion].rolled_back


def test_rollback_rejects_descendants_that_are_older_than_the_restored_champion():
    cluster = Cluster()
    cluster.add_gpu()
    bad, child = (cluster.train()["gpu"] for _ in range(2))
    cluster.promote(cluster.train()[""])
    cluster.promote(bad)
    operate(cluster)
    assert cluster.state.models.rows[child].rolled_back


def test_operator_can_serve_a_fast_gpu_model_while_the_champion_is_small():
    cluster = Cluster(gpu_network="v2")
    cluster.add_gpu()
    operate(cluster, cluster.train()["gpu"], CPU_CHAMPION)
    assert list_generations(cluster) == (3, 3)


def test_cpu_champion_replaces_a_lost_gpu_champion(cluster):
    lose(cluster, cluster.row.champion)
    leases = create_lease_table(Settings(profile="test"))
    for now in (0.0, LOST_CHAMPION_TIMEOUT_S + 1):
        for command in leases.replace_lost_champions(1, cluster.state, frozenset(), now):
            cluster.do(command)
    assert list_generations(cluster) == (4, 4)


def test_lost_holder_stays_until_another_model_can_be_served(cluster):
    lose(cluster, *(it.sha256 for it in cluster.state.models.for_config(CONFIG) if not it.track))
    assert appoint_cpu_champions(cluster.state, frozenset()) == []


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_failed_check_withdraws_only_an_untested_holder(cluster, is_confirmed):
    title = get_title(cluster.state.configs, CONFIG, CPU_CHAMPION)
    cluster.train(frozenset({"gpu"}))
    stand_in = cluster.state.models.rows[cluster.claim_selfplay("n")]
    lose(cluster, title.holder, *title.former)
    (appointment,) = appoint_cpu_champions(cluster.state, frozenset())
    cluster.do(appointment)
    assert list_generations(cluster) == (3, 5)
    if is_confirmed:
        operate(cluster, stand_in.sha256, CPU_CHAMPION)
    cluster.do(c.FailCheck(node=stand_in.maker, boot=1, started_at_index=0, error="noise"))
    assert list_generations(cluster) == (3, 5 if is_confirmed else 4)


def test_large_holder_is_replaced_once_a_gpu_joins():
    cluster = Cluster()
    origin = {"parent": None, "state": None, "source": "file", "by": "n"}
    cluster.do(c.ImportNetwork(config=CONFIG, model="f" * 64, bytes=GPU_MODEL_BYTES, **origin))
    operate(cluster, "f" * 64)
    assert list_generations(cluster) == (2, 2)
    cluster.add_gpu()
    cluster.do(*appoint_cpu_champions(cluster.state, frozenset()))
    assert list_generations(cluster) == (2, 1)
