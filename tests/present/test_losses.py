"""Losses are shown beside the loss of guessing, or the entropy of their targets."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state.formats import NEWEST
from ringrift.present.model_index import ModelIndex
from ringrift.present.model_report import format_model
from ringrift.present.models import format_policy_loss, format_value_loss
from ringrift.registry.lineage import build_export_metadata
from ringrift.tui.dashboard.panels.curves import draw_loss_panel
from tests.support.cluster.state.cluster import CONFIG, Ledger
from tests.support.cluster.state.consumers import reload


@pytest.fixture
def view():
    ledger = Ledger.bootstrap(NEWEST)
    padding = {"architecture": None, "loss_spikes": 0, "track": None}
    losses = {"holdout_policy_loss": 2.0, "holdout_target_entropy": 1.25}
    ledger.publish(6, parent=ledger.publish(5), **padding, **losses)
    return build_models_view(snapshot_registry(reload(ledger.state), {}), 0)


@pytest.mark.parametrize(
    ("config", "loss", "guessing", "is_flagged"),
    [
        ("hex8_2p", 0.71, "0.693", True),
        ("hex8_3p", 0.71, "1.099", False),
        ("hex8_4p", None, "1.386", False),
    ],
)
def test_loss_of_guessing_depends_on_the_player_count(view, config, loss, guessing, is_flagged):
    text = format_value_loss(replace(view.models[0].training, holdout_value_loss=loss), config)
    assert guessing in text
    assert ("no better" in text) == is_flagged


def test_model_report_includes_the_loss_of_guessing(view):
    model = view.models[-1]
    assert "0.693" in "".join(format_model(model, build_export_metadata(model, view), view))


@pytest.mark.parametrize("width", [36, 46, 55, 100])
def test_value_chart_includes_the_loss_of_guessing(view, width):
    title, *_ = draw_loss_panel(ModelIndex(view), CONFIG, "value", width, 10)
    assert "guess 0.69" in "".join(span.text for span in title)


@pytest.mark.parametrize("width", [39, 50, 58, 100])
def test_policy_chart_includes_the_target_entropy(view, width):
    title, *_ = draw_loss_panel(ModelIndex(view), CONFIG, "policy", width, 10)
    assert "entropy 1.25" in "".join(span.text for span in title)


def test_policy_loss_is_split_if_the_entropy_is_known(view):
    old, new = (replace(model.training, holdout_policy_loss=2.0) for model in view.models)
    assert "unknown" in format_policy_loss(old)
    assert "1.250 + 0.750" in format_policy_loss(new)


@pytest.mark.parametrize(
    ("stored", "shown"), [("2 × 32, outlook", "scout"), ("3 × 40, outlook", "3 × 40, lookahead")]
)
def test_model_report_names_the_preset(view, stored, shown):
    model = replace(view.models[-1], architecture=stored)
    assert shown in "".join(format_model(model, build_export_metadata(model, view), view))
