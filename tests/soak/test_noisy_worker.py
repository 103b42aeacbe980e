"""With default settings, a worker that starts to compute noise is contained within ten minutes."""

import json
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from ringrift.cluster.pipeline.evaluation.matches import count_evaluation_nodes
from ringrift.engine.config import Config
from tests.support.soak.drill_cluster import FAULTY_JOB, DrillCluster
from tests.support.train.damaged_models import save_damaged_model
from tests.support.waiting import wait_until

CONFIG = Config("hex8", 2)
CHAMPION_NOISE = 0.12
"""It costs the built-in model about 190 Elo."""
TIMEOUT_S = 3_600


@pytest.mark.parametrize("healthy_workers", [1, 3], ids=["two_evaluators", "panel"])
def test_noisy_worker_is_named_and_does_not_block_a_promotion(record_property, healthy_workers):
    directory = Path(tempfile.mkdtemp(prefix="rr-soak-"))
    trigger = directory / "noise"
    champion = save_damaged_model(directory, CONFIG, CHAMPION_NOISE)
    with ExitStack() as stack:
        cluster = DrillCluster(directory, stack)
        cluster.start_voters()
        cluster.run("first", "import", champion.path)
        cluster.run("first", "promote", CONFIG.name, champion.sha256)
        command = [sys.executable, str(FAULTY_JOB), "noise", str(trigger)]
        cluster.add_worker("noisy", f"command = {json.dumps(command)}\n")
        for _ in range(healthy_workers):
            cluster.add_healthy_worker()
        noisy = cluster.node_ids["noisy"]

        def wait_for(check):
            return wait_until(check, timeout_s=TIMEOUT_S, interval_s=5)

        def list_shards():
            shards = cluster.sites["first"].read_state().shards.rows.values()
            return [shard for shard in shards if shard.maker == noisy]

        def list_named_nodes():
            problems = cluster.read_json("first", "health", exit_codes=(0, 1))["problems"]
            return {it["about"] for it in problems if it["kind"] == "wrong_answers"}

        wait_for(list_shards)
        state = cluster.sites["first"].read_state()
        assert count_evaluation_nodes(state) == 1 + healthy_workers
        trigger.touch()
        started_s = time.time()
        cluster.run("first", "import", f"{CONFIG.name}:builtin")
        rows = cluster.sites["first"].read_state().models.rows.values()
        [candidate] = [it.sha256 for it in rows if it.imported and it.sha256 != champion.sha256]

        assert wait_for(list_named_nodes) == {noisy}
        named_s = time.time() - started_s
        record_property("detection_s", named_s)
        played = [shard for shard in list_shards() if shard.at_ms > 1000 * started_s]
        assert played
        assert all(shard.dropped for shard in played)

        def find_promotion():
            model = cluster.sites["first"].read_state().models.rows[candidate]
            return model.verdict if model.promoted else None

        verdict = wait_for(find_promotion)
        assert bool(verdict.evidence) == (healthy_workers == 3)
        print(
            f"\nNamed after {named_s:.0f} s, {sum(it.facts.games for it in played)} games dropped, "
            f"promoted after {time.time() - started_s:.0f} s"
        )
        print(cluster.run("first", "models", "show", candidate))
