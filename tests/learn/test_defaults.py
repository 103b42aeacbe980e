"""`ringrift learn` and a node train with the same defaults."""

from ringrift.learn.events import Settings
from ringrift.settings.schema import PipelineSettings

NODE_NAMES = {
    "reuse": "max_reuse",
    "first_rows": "fit_first_rows",
    "most_rows": "fit_most_rows",
    "rows_share": "fit_rows_share",
    "gate_openings": "evaluation_openings",
}
INTENDED_DIFFERENCES = {"games_per_shard"}


def test_shared_settings_have_the_same_defaults():
    run, node = Settings(config="hex8_2p"), PipelineSettings()
    names = {name: name for name in run.__struct_fields__ if hasattr(node, name)} | NODE_NAMES
    different = {name for name in names if getattr(run, name) != getattr(node, names[name])}
    assert different == INTENDED_DIFFERENCES
