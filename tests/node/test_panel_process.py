"""Four real nodes with fake jobs certify models, and quarantine the node that lies."""

import json
from pathlib import Path

import pytest

from tests.node.process_cluster import SETTINGS, cluster, ringrift

FAST = SETTINGS.replace("'2']", "'1']").replace(
    "fit_first_rows = 320", "fit_first_rows = 40\nevaluation_share = 1.0"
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
