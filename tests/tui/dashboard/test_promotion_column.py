"""The Models screen shows whether each promotion was certified."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.node.api.model_listing import select_models
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster


@pytest.mark.parametrize("size", [(80, 24), (160, 50)])
def test_each_promotion_is_labeled(size: tuple[int, int]) -> None:
    nodes = PanelCluster(3)
    nodes.run(nodes.publish(0.8))
    nodes.blocked.add("n2")
    for strength in (0.8, 0.2):
        nodes.run(nodes.publish(strength))
    view = build_models_view(snapshot_registry(nodes.state, {}), 0)
    cluster = SyntheticCluster()
    cluster.models = lambda query: replace(view, models=tuple(select_models(view, query)))
    lines = PureDashboard(cluster, "models", size).text.splitlines()
    first = next(at for at, line in enumerate(lines) if "PROMOTION" in line) + 1
    labels = [{"certified", "uncertified"} & set(line.split()) for line in lines[first : first + 3]]
    assert labels == [set(), {"uncertified"}, {"certified"}]
