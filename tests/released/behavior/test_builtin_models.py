"""Built-in models in older state formats."""

from ringrift.node.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.node.state.formats import FINE_TUNING
from tests.node.services.test_builtin_models import SETTINGS, new_cluster


def test_cluster_with_an_earlier_release_does_not_wait():
    assert list_configs_awaiting_builtin(new_cluster(FINE_TUNING - 1).state, SETTINGS) == []
