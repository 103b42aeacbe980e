"""Real nodes with fake jobs certify models while panel members lie or die."""

import json
from pathlib import Path

import psutil
import pytest

from tests.support.node.process_cluster import SETTINGS, cluster, ringrift

FAST = SETTINGS.replace("'2']", "'1']").replace(
    "min_new_samples = 320", "min_new_samples = 40\nevaluation_share = 1.0"
)


@pytest.mark.slow
def test_panel_certifies_models_and_quarantines_a_liar(tmp_path: Path) -> None:
    with cluster(workers=("liar",)) as subject:
        for name, site in subject.sites.items():
            kinds = (
                '["evaluation", "selfplay", "training"]' if name == "first" else '["evaluation"]'
            )
            profile = FAST.replace("slots = 2", f"slots = 2\nkinds = {kinds}")
            profile += '[promotion]\nconsensus = "required"\n'
            site.profile.write_text(
                profile.replace("'good'", "'lie evaluation'") if name == "liar" else profile
            )
        subject.found()
        first = subject.sites["first"]
        data = ("--data", first.data)
        subject.until(lambda statuses: all(len(it.voters) == 3 for it in statuses.values()))
        status = first.until(lambda s: any(it.kind == "node_quarantined" for it in s.problems))
        assert [node.name for node in status.nodes if node.quarantined] == ["liar"]
        assert len(status.voters) == 3
        assert "quarantined" in ringrift("members", *data)

        exported, members = tmp_path / "champion.safetensors", tmp_path / "members.json"
        ringrift("models", "export", "champion", exported, *data)
        members.write_text(ringrift("members", "--json", *data))
        assert "certified by" in ringrift("models", "show", "champion", *data)
        ringrift("operator", "release", "liar", *data)
        assert "NODE_RELEASED" in ringrift("events", "--json", *data)
        root = tmp_path / "root.pem"
        root.write_bytes((subject.sites["liar"].data / "tls" / "root.pem").read_bytes())

    result = json.loads(ringrift("models", "verify", exported, "--root", root, "--json"))
    assert result["guarantee"] == "root"
    result = json.loads(ringrift("models", "verify", exported, "--members", members, "--json"))
    assert result["keys_checked"] and len(result["certificate"]["votes"]) >= 3


@pytest.mark.slow
def test_panel_refills_a_seat_and_then_falls_back() -> None:
    workers = ("w1", "w2")
    with cluster(workers=workers) as subject:
        for name, site in subject.sites.items():
            kinds = '["selfplay", "training"]' if name == "first" else '["evaluation"]'
            profile = FAST.replace("slots = 2", f"slots = 2\nkinds = {kinds}")
            site.profile.write_text(profile + "[promotion]\npanel_size = 3\n")
        subject.found()
        first = subject.sites["first"]
        alive = set(workers)

        def kill_seated_worker(_) -> bool:
            """Kill a worker whose panel is playing, and return whether there was one."""
            for model in first.client.models().models:
                if model.panel is not None and model.panel.phase == "match":
                    for name in sorted(alive & {it.name for it in model.panel.members})[:1]:
                        alive.remove(name)
                        node = psutil.Process(subject.sites[name].client.status().pid)
                        for process in (node.parent(), node):
                            process.kill()
                        killed_during.append(model.sha256)
                        return True
            return False

        def has_verdict(_) -> bool:
            models = {model.sha256: model for model in first.client.models().models}
            return models[killed_during[-1]].verdict is not None

        killed_during: list[str] = []
        for event, is_certified in (("PANEL_SEAT_REFILLED", True), ("PANEL_FELL_BACK", False)):
            first.until(kill_seated_worker)
            first.until(has_verdict)
            (model,) = [it for it in first.client.models().models if it.sha256 == killed_during[-1]]
            assert (model.verdict.decision, model.certified) == ("promoted", is_certified)
            assert event in ringrift("events", "--json", "--match", event, "--data", first.data)
