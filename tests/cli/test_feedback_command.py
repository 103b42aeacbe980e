"""Test listing, enabling and disabling feedback loops."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.client import node_socket_path
from ringrift.wire.actions import ShareSettings
from ringrift.wire.views import FeedbackView
from tests.support.cli import ringrift
from tests.support.fake_node import FakeNode, fake_node

VELOCITY = FeedbackView(
    name="velocity", config="hex8_2p", signal=12.0, error=3.0, age_s=61.0,
    unit="Elo for an hour of a slot", effect="its share of selfplay", factor=1.5, low=0.5,
    high=1.5, on=False, adjustments={"share": 1.5},
)  # fmt: skip
UNMEASURED = replace(
    VELOCITY, signal=None, error=None, age_s=None, factor=1.0, on=True, adjustments={}
)


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        server.status = replace(server.status, feedback=(VELOCITY, UNMEASURED))
        yield server


def test_feedback_shows_signals_and_effects(node: FakeNode, data: Path) -> None:
    lines = ringrift("feedback", "--data", data).stdout.splitlines()
    header, first, second = (" ".join(line.split()) for line in lines)
    assert header == "CONFIG LOOP STATE SIGNAL ±95% AGE EFFECT"
    assert first.startswith("hex8_2p velocity off +12 Elo per slot-hour 5.9 1 min")
    assert first.endswith("share ×1.5 if on")
    assert second == "hex8_2p velocity on no data yet – – no change"
    rows = json.loads(ringrift("feedback", "--json", "--data", data).stdout)
    assert [row["signal"] for row in rows] == [12.0, None]
    node.status = replace(node.status, feedback=None)
    older = ringrift("feedback", "--data", data)
    assert (older.returncode, older.stderr.count("\n")) == (1, 1)


def test_feedback_shows_duration_and_who_changed_it(node: FakeNode, data: Path) -> None:
    member = node.status.nodes[0]
    enabled = replace(VELOCITY, on=True, by=member.id, since_s=7_500.0)
    disabled = replace(UNMEASURED, on=False, by="former-member")
    node.status = replace(node.status, feedback=(enabled, disabled))
    _, first, second = ringrift("feedback", "--data", data).stdout.splitlines()
    assert f"on (by {member.name})" in first and first.endswith("×1.5, for 2 h 05 min")
    assert "off (by former-member)" in second


def test_feedback_shows_the_cause_and_every_adjustment(node: FakeNode, data: Path) -> None:
    effects = {"temperature": 1.5, "share": 1.25}
    row = replace(VELOCITY, name="exploration", on=True, adjustments=effects, cause="loss jump")
    node.status = replace(node.status, feedback=(row,))
    output = ringrift("feedback", "--data", data).stdout
    assert "loss jump" in output and "temperature ×1.5, share ×1.25" in output
    assert ringrift("feedback", "off", "exploration", "--data", data).returncode == 0
    assert node.actions == [ShareSettings(values=(("pipeline.feedback_exploration", "false"),))]


def test_config_set_parses_priorities(node: FakeNode, data: Path) -> None:
    assignment = "pipeline.priorities=hexagonal_4p=2, hex8_2p=0.5"
    assert ringrift("config", "set", assignment, "--data", data).returncode == 0
    expected = '["hexagonal_4p=2","hex8_2p=0.5"]'
    assert node.actions == [ShareSettings(values=(("pipeline.priorities", expected),))]


@pytest.mark.parametrize(("command", "value"), [("on", "true"), ("off", "false")])
def test_feedback_on_and_off_update_the_cluster_setting(
    node: FakeNode, data: Path, command: str, value: str
) -> None:
    assert ringrift("feedback", command, "velocity", "--data", data).returncode == 0
    assert node.actions == [ShareSettings(values=(("pipeline.feedback_velocity", value),))]
    wrong = ringrift("feedback", command, "velocitee", "--data", data)
    assert wrong.returncode == 2
    assert "velocity" in wrong.stderr
