"""Reading the optional fields of a saved game that another program has rewritten."""

import json

import pytest

from ringrift.engine.trace import load
from tests.support.play import new_session


@pytest.mark.parametrize(("written", "seed"), [(7, 7), (7.0, 7), ("7", 7), ("seven", None)])
def test_seed_is_read_in_any_number_form(written, seed, tmp_path):
    path = tmp_path / "game.jsonl"
    new_session("hex8_2p", "human", "random", seed=1).run_command(f"s {path}")
    path.write_text(json.dumps(json.loads(path.read_text()) | {"seed": written}))
    assert load(path).seed == seed
