"""Training tracks in older state formats."""

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS, NEWEST
from tests.cluster.pipeline.cluster.test_tracks import Cluster


def test_large_model_from_an_older_version_moves_to_the_gpu_track():
    cluster = Cluster(LOOKAHEAD_MODELS, network="v3")
    cluster.join("gpu", "H100")
    large = cluster.train()[""]
    cluster.join("n")
    cluster.do(c.RaiseFormat(format=NEWEST, by="n"))
    jobs = cluster.plan()
    assert jobs["gpu"].payload.parent == large
    assert jobs[""].payload.parent == cluster.row.champion
