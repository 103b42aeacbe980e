"""Lookahead features, checked against exhaustive search with the full engine."""

import hashlib
import random
from functools import cache

import numpy as np
import pytest
import torch

from ringrift.engine import moves
from ringrift.engine import state as s
from ringrift.engine.compiler import bitboards
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import action_index, choose, list_choices, new_scratch
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.moves import field_a, field_b, move_kind
from ringrift.engine.notation import cell_numbers, parse_state
from ringrift.train.data.replay import Referee
from ringrift.train.inference.backend import open_inference_backend
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.forward import utilities
from ringrift.train.lookahead import turns
from ringrift.train.lookahead.turns import GAINS
from ringrift.train.network import initial_network, lookahead
from ringrift.train.network.lookahead import Lookahead
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.wire.job import Weights
from tests.support.train.networks import randomized_network

HEX8 = Config.parse("hex8_2p")
SMALL = [Config(board, seats) for board in ("hex8", "square8") for seats in (2, 3, 4)]
LARGE = [Config("square19", 2), Config("hexagonal", 3)]


@cache
def sample_decisions(config):
    """Return every decision from a few random games."""
    if config in LARGE:
        return sample_corner_fights(config)
    t, rng, found = s.tables_for(config), random.Random(1), []
    referee = Referee(t)
    while len(found) < 500:
        row = s.new_state(t)
        legal, _ = referee.apply_forced_moves(row)
        while len(legal):
            found.append(row.copy())
            legal, _ = referee.play(row, int(legal[rng.randrange(len(legal))]))
    return np.stack(found)


def encode_batch(config, rows):
    t = s.tables_for(config)
    planes = np.zeros((len(rows), t.planes, t.height, t.width), np.float32)
    write_batch(t, rows, planes, new_scratch(t))
    return planes


def compute_features(config, rows):
    t = s.tables_for(config)
    cells = encode_batch(config, rows).reshape(len(rows), t.planes, -1)[:, :, t.grid].swapaxes(1, 2)
    return Lookahead(config)(torch.as_tensor(cells)).numpy()[:, :, t.planes :]


def get_choices(t, row, scratch):
    return scratch.moves[: list_choices(t, row, scratch.moves, scratch)].tolist()


def compute_exact_gains(t, row, first, scratch):
    """Return the best (win, rings, cells) over single-claim turns that start with `first`.

    Return None if a turn forms a line or the step limit is reached.
    """
    seat, ends, steps = row[s.SEAT], [], 0
    waiting = [(row, choice, False) for choice in first]
    while waiting:
        before, choice, claimed = waiting.pop()
        kind, after = move_kind(choice), before.copy()
        steps += moves.MOVE <= kind <= moves.CAPTURE_NEXT
        if moves.LINE <= kind <= moves.LINE_WINDOW or steps >= turns.MAX_STEPS:
            return None
        if claimed and kind == moves.REGION:
            continue
        choose(t, after, choice, scratch)
        if after[s.WINNER] < 0 and after[s.TURN] == row[s.TURN]:
            claimed |= kind == moves.REGION
            waiting += [(after, each, claimed) for each in get_choices(t, after, scratch)]
        else:
            won = after[s.WINNER] == seat and after[s.REASON] <= s.REASON_TERRITORY
            ends.append((won, *(after - row)[[s.ELIM + seat, s.TERR + seat]]))
    return np.max(ends, axis=0).tolist()


def group_deep_choices(t, row, scratch):
    """Group the choices that are always searched in depth by feature kind and cell."""
    found = {}
    for choice in get_choices(t, row, scratch):
        kind, cell = move_kind(choice), field_a(choice)
        if kind == moves.PLACE and row[s.CELLS + cell] >= s.STACK:
            found[lookahead.PLACE_ONE, cell] = [choice]
        elif kind == moves.REGION or moves.MOVE <= kind <= moves.CAPTURE_NEXT:
            found.setdefault((lookahead.LEAVE, cell), []).append(choice)
            if kind != moves.REGION and row[s.MUST] >= 0:
                found[lookahead.LAND, field_b(choice)] = [choice]
    return found


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL + LARGE, ids=lambda config: config.name)
def test_lookahead_features_match_exhaustive_search(config):
    t, rows = s.tables_for(config), sample_decisions(config)
    below_caps = rows[:, t.at_height : t.at_cap] - rows[:, t.at_cap : t.at_top]
    rows = rows[(below_caps.max(axis=1) <= 2) & (rows[:, s.REC] == 0)][::2]  # lossless planes
    scratch, compared = new_scratch(t), []
    for row, features in zip(rows, compute_features(config, rows), strict=True):
        for (kind, cell), first in group_deep_choices(t, row, scratch).items():
            expected = compute_exact_gains(t, row, first, scratch)
            if expected is None and kind == lookahead.LEAVE:
                break  # destination features share this step limit
            if expected is not None:
                possible, wins, rings, cells, _ = features[cell, kind * GAINS :][:GAINS]
                assert possible
                assert [wins, (2 * rings) ** 2, (4 * cells) ** 2] == pytest.approx(expected, 1e-5)
                compared.append(expected)
    assert len(compared) > 100 and max(cells for _, _, cells in compared) > 5


def sample_corner_fights(config):
    """Return decisions from short games near a corner, where enclosures and lines are common."""
    t, rng, found = s.tables_for(config), random.Random(2), []
    referee, distances = Referee(t), np.abs(t.xy - t.xy[0]).sum(axis=1)
    for _ in range(8):
        row = s.new_state(t)
        legal, _ = referee.apply_forced_moves(row)
        for _ in range(24):
            found.append(row.copy())
            nearest = sorted(legal.tolist(), key=lambda choice: distances[get_last_cell(choice)])
            legal, _ = referee.play(row, rng.choice(nearest[: 1 + len(nearest) // 25]))
            if len(legal) == 0:
                break
    return np.stack(found)


def get_last_cell(choice):
    is_move = moves.MOVE <= move_kind(choice) <= moves.CAPTURE_NEXT
    return field_b(choice) if is_move else field_a(choice)


def build_corner_positions(config):
    """Return placement decisions with random markers and stacks near a corner."""
    t, rng, rows = s.tables_for(config), random.Random(3), []
    names = list(cell_numbers(config.board))
    nearest = np.argsort(np.abs(t.xy - t.xy[0]).max(axis=1), kind="stable")[1:16]
    hands, zeros = (",".join([value] * t.players) for value in ("9", "0"))
    for _ in range(60):
        stack, *marked = rng.sample(nearest.tolist(), 10)
        stacks = f"{names[stack]}:{rng.choice(['1', '12', '2', '22'])};{names[t.cells // 2]}:222"
        markers = ";".join(f"{names[cell]}:{rng.choice('1112')}" for cell in sorted(marked))
        _, row = parse_state(
            f"RR1|{config.board}|n={t.players}|ph=ring_placement|p=1|hand={hands}|elim={zeros}"
            f"|terr={zeros}|S={stacks}|M={markers}|C=|must=-|pend=-|rec=0|act=0"
            f"|lps=1:1{'-' * (t.players - 1)}:0:0|swap=0|win=-"
        )
        rows.append(row)
    return np.stack(rows)


def list_outcomes(t, row, choice, scratch):
    """Yield "win", "line" or "other" for each way to play a turn that starts with `choice`."""
    after = row.copy()
    choose(t, after, choice, scratch)
    if moves.LINE <= move_kind(choice) <= moves.LINE_WINDOW:
        yield "line"
    elif after[s.WINNER] >= 0 or after[s.TURN] != row[s.TURN]:
        yield "win" if after[s.WINNER] == row[s.SEAT] else "other"
    else:
        for each in get_choices(t, after, scratch):
            yield from list_outcomes(t, after, each, scratch)


@pytest.mark.extended
@pytest.mark.parametrize("config", LARGE, ids=lambda config: config.name)
def test_reported_wins_without_lines_are_real_on_large_boards(config):
    t, rows = s.tables_for(config), build_corner_positions(config)
    scratch, checked = new_scratch(t), 0
    for row, features in zip(rows, compute_features(config, rows), strict=True):
        choices = get_choices(t, row, scratch)
        wins = features[:, turns.WINS : lookahead.LAND * GAINS : GAINS]
        for cell, kind in np.argwhere(wins)[:2].tolist():
            first = moves.encode(moves.PLACE, cell, kind + 1)
            if kind == lookahead.LEAVE:
                first = moves.encode(moves.SKIP_PLACEMENT)
            assert first in choices
            # The features ignore that paying for a line can remove the stack that would claim.
            outcome = next((o for o in list_outcomes(t, row, first, scratch) if o != "other"), None)
            assert outcome is not None
            checked += outcome == "win"
    assert checked > 10


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL[::5], ids=lambda config: config.name)
def test_wide_bitboards_give_the_same_features(config, monkeypatch):
    expected = compute_features(config, sample_decisions(config))
    monkeypatch.setattr(bitboards, "MAX_NARROW_CELLS", 0)
    monkeypatch.setattr(turns, "LARGE_BOARD_PRUNING", turns.NO_PRUNING)
    assert turns.new_turn(config).board.itemsize > 8
    assert np.array_equal(compute_features(config, sample_decisions(config)), expected)


def features_by_cell(stacks, markers):
    """Return the features of each square8 cell in a position with seat 1 to place."""
    _, row = parse_state(
        f"RR1|square8|n=2|ph=ring_placement|p=1|hand=9,9|elim=0,0|terr=0,0|S={stacks}|M={markers}|C="
        "|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-"
    )
    [features] = compute_features(Config.parse("square8_2p"), row[None])
    return {name: features[cell] for name, cell in cell_numbers("square8").items()}


def test_winning_corner_enclosure_is_detected():
    features = features_by_cell("6,3:222", "0,1:1")
    assert features["1,0"][turns.WINS] == 1
    assert features["4,4"][turns.WINS] == 0
    assert all(cell[lookahead.BEST + turns.WINS] == 1 for cell in features.values())
    assert features_by_cell("6,3:222", "3,3:1")["0,0"][lookahead.BEST + turns.WINS] == 0


def test_line_completed_by_the_departure_marker_is_detected():
    leaving = features_by_cell("3,4:1111;7,7:2", "3,1:1;3,2:1;3,3:1")["3,4"][
        lookahead.LEAVE * GAINS :
    ]
    assert (2 * leaving[turns.RINGS]) ** 2 == 1 and (4 * leaving[turns.TERRITORY]) ** 2 == 4


def test_enclosure_by_a_new_line_and_enemy_markers_is_detected():
    features = features_by_cell("6,3:222;6,6:2", "0,3:2;0,5:2;1,2:1;1,3:1;1,4:1")
    assert features["1,5"][turns.WINS] == 1


def test_enclosure_features_distinguish_marker_owners():
    features = features_by_cell("3,3:1", "0,1:1;1,0:1;6,7:2;7,6:2")
    cut = {name: cell[lookahead.CUT_OFF :][:2].tolist() for name, cell in features.items()}
    assert {name: by for name, by in cut.items() if any(by)} == {"0,0": [1, 0], "7,7": [0, 1]}


def test_features_are_independent_of_batch_order():
    rows = sample_decisions(HEX8)
    assert np.array_equal(
        compute_features(HEX8, rows), compute_features(HEX8, rows[::-1].copy())[::-1]
    )


@pytest.mark.extended
@pytest.mark.parametrize(
    ("configs", "expected"), [(SMALL, "e9ec43a7036ae523"), (LARGE, "22559cf6656fdcc2")]
)
def test_features_match_the_pinned_digest(configs, expected):
    digest = hashlib.sha256()
    for config in configs:
        digest.update(compute_features(config, sample_decisions(config)).tobytes())
    assert digest.hexdigest()[:16] == expected


@pytest.mark.extended
def test_features_of_random_games_are_unchanged_in_every_configuration():
    """Released models depend on these values, including those of searches that hit a limit."""
    digest, rng = hashlib.sha256(), random.Random(2)
    for config in CONFIGS:
        t, rows, legal = s.tables_for(config), [], ()
        referee, row = Referee(t), s.new_state(t)
        for _ in range(2000):
            if len(legal) == 0:
                row = s.new_state(t)
                legal, _ = referee.apply_forced_moves(row)
            rows.append(row.copy())
            legal, _ = referee.play(row, int(legal[rng.randrange(len(legal))]))
        digest.update(compute_features(config, np.stack(rows[:: t.cells // 15])).tobytes())
    assert digest.hexdigest()[:16] == "f5fec55a2d55295f"


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL[::5] + LARGE, ids=lambda config: config.name)
def test_logits_are_distinct_and_sum_origin_and_destination(config):
    t, head = s.tables_for(config), Lookahead(config)
    cell_outputs = np.random.default_rng(0).random((t.cells, head.outputs))
    logits, scratch = head.logits(torch.as_tensor(cell_outputs)[None])[0].numpy(), new_scratch(t)
    for row in sample_decisions(config)[::3]:
        found = {each: logits[action_index(t, row, each)] for each in get_choices(t, row, scratch)}
        assert len({0, *found.values()}) == 1 + len(found)
        for choice, logit in found.items():
            if moves.MOVE <= move_kind(choice) <= moves.CAPTURE_NEXT:
                assert logit == cell_outputs[field_a(choice), 0] + cell_outputs[field_b(choice), 1]


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL[::5] + LARGE, ids=lambda config: config.name)
def test_inference_matches_the_training_forward_pass(config):
    network = randomized_network(config, outlook=True, stem=1, channels=32)
    torch.nn.init.normal_(network.value.wins.weight, 0, 0.02, torch.Generator().manual_seed(0))
    planes = encode_batch(config, sample_decisions(config)[:16])
    evaluator = Evaluator(network, "float32")
    with torch.inference_mode():
        expected = network(torch.as_tensor(planes))
    logits, values = evaluator.evaluate(planes)
    np.testing.assert_allclose(logits, expected.policy, atol=1e-4)
    np.testing.assert_allclose(values, utilities(expected), atol=1e-4)
    wanted = np.random.default_rng(0).integers(logits.size, size=500)
    picked, _ = evaluator.evaluate_wanted(planes, wanted)
    assert np.array_equal(picked.take(wanted), logits.take(wanted))


def test_lookahead_with_a_wide_stem_matches_the_training_forward_pass():
    network = randomized_network(HEX8, outlook=True, stem=3, channels=32)
    planes = encode_batch(HEX8, sample_decisions(HEX8)[:10])
    with torch.inference_mode():
        expected = network(torch.as_tensor(planes))
    logits, _ = Evaluator(network, "float32").evaluate(planes)
    np.testing.assert_allclose(logits, expected.policy, atol=1e-4)


def save_preset(directory, preset):
    network = initial_network(HEX8, 0, preset)
    info = WeightsInfo(config=HEX8.name, architecture=network.architecture, parent=None, run_id="")
    return save_weights(directory, network, info)


def test_weights_omit_the_lookahead_field_when_disabled(tmp_path):
    assert b"outlook" not in save_preset(tmp_path, "tiny").path.read_bytes()
    assert load_weights(save_preset(tmp_path, "scout").path, HEX8)[0].architecture.outlook


def test_gpu_job_evaluates_lookahead_models_in_process(tmp_path, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "3")
    file = save_preset(tmp_path, "scout")
    with open_inference_backend(HEX8.name) as get_evaluator:
        assert get_evaluator(Weights(file.sha256, str(file.path)), 0, 16).is_fused


def test_planes_with_the_wrong_shape_are_rejected():
    with pytest.raises(ValueError, match="wrong shape for square8_2p"):
        initial_network(Config.parse("square8_2p"), 0, "scout")(torch.zeros(1, 44, 4, 4))
