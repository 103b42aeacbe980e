"""The public API for getting moves from a model."""

import pytest
import torch

from ringrift import (
    Config,
    EngineError,
    Evaluator,
    Game,
    Model,
    ModelError,
    initial_network,
    load_model,
)
from ringrift.engine.config import CONFIGS
from ringrift.engine.notation import format_move
from ringrift.player.positions import check_position
from ringrift.player.search import plan_budget
from ringrift.train.games.player import Position, SearchPlayer
from tests.support.player import (
    RECOVERY,
    build_network,
    get_model,
    get_start,
    play_randomly,
    save_model,
)


def build_constant_model(config: str, wins: list[float]) -> Model:
    """Return a model that always predicts `wins`, starting with the mover, and equal ranks."""
    network = initial_network(Config.parse(config), 1, "tiny", blocks=1, channels=32)
    with torch.no_grad():
        network.value.wins.bias.copy_(torch.tensor(wins).log())
    return Model(network.eval(), config, "0" * 64)


@pytest.mark.extended
@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_model_finishes_a_game(config):
    model, game = get_model(config), Game.from_text(get_start(config))
    while game.result is None:
        game.play(model.best_move(game, simulations=2, seed=1))
    final = model.analyze(game)
    assert (final.moves, sum(final.win_probabilities)) == ((), 1)
    assert final.win_probabilities[game.result.winner - 1] == 1
    with pytest.raises(EngineError, match="game is over"):
        model.best_move(game)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_best_move_matches_the_batched_search(config):
    network, games = build_network(config), play_randomly(config, 1)
    if network.value.ranks is not None:
        network.value.ranks.weight.data.normal_(0, 0.1, generator=torch.Generator().manual_seed(1))
    model, evaluator = Model(network, config, ""), Evaluator(network, "float32", "cpu")
    player = SearchPlayer(games[0].tables, evaluator, plan_budget(16), slots=1)
    # The first turn of a two-player game is chosen by comparing whole turns.
    for game in [game for game in games if len(game.legal()) > 1 and game.turn > 1][:3]:
        (code,) = player.choose([Position(game.row, None, None)])
        assert model.best_move(game, simulations=16) == format_move(game.tables, game.row, code)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_4p"])
def test_analysis_lists_legal_moves_with_probabilities(config):
    for game in play_randomly(config, 2)[-20:-1]:
        before, analysis = game.state, get_model(config).analyze(game, simulations=8)
        assert game.state == before
        assert analysis.forced == (len(game.legal()) == 1)
        assert sum(analysis.win_probabilities) == pytest.approx(1)
        assert analysis.moves[0].win_probability == analysis.win_probabilities[game.seat - 1]
        assert all(m.move in game.legal() and 0 <= m.win_probability <= 1 for m in analysis.moves)


def test_multiplayer_probabilities_are_wins_in_seat_order():
    model = build_constant_model("hex8_3p", [0.7, 0.2, 0.1])
    game = model.new_game()
    while game.seat != 2:
        game.play(game.legal()[0])
    # Seat 2 is still the mover after placing. Its utility would be 0.8 * 0.7 + 0.2 * 0.5.
    analysis = model.analyze(game, simulations=1)
    assert analysis.win_probabilities == pytest.approx((0.1, 0.7, 0.2), abs=1e-5)


@pytest.mark.extended
def test_multiplayer_probabilities_agree_with_the_search_values():
    model = get_model("hex8_3p")  # Its rank head is uniform, and no game ends within the search.
    best = model.analyze(model.new_game(), simulations=32).moves[0]
    forest = model.analyzers._get_analyzer(model.new_game().tables)._search._forest
    children = [n for n in forest.child[0, : forest.choices[0, 0]] if n >= 0]
    values = [forest.total[0, n, 0] / forest.visits[0, n] for n in children]
    assert best.visits > 4
    assert any(value == pytest.approx(0.8 * best.win_probability + 0.1) for value in values)


def test_recovery_is_returned_as_a_whole_move():
    game = Game.from_text(RECOVERY)
    moves = [each.move for each in get_model("square8_2p").analyze(game, simulations=16).moves]
    assert set(moves) <= set(game.legal())
    assert any(move.startswith("recovery_slide line 2,1 2,0 ") for move in moves)


@pytest.mark.parametrize(("mover_wins", "swaps"), [(0.1, True), (0.9, False)])
def test_pie_rule_is_used_when_seat_1_is_ahead(mover_wins, swaps):
    model = build_constant_model("hex8_2p", [mover_wins, 1 - mover_wins])
    game = model.new_game(swap=True)
    while game.seat != 2:
        game.play(game.legal()[0])
    assert (model.best_move(game, simulations=1) == "swap_sides") == swaps


@pytest.mark.extended
def test_results_depend_only_on_position_budget_and_seed():
    model, game = get_model("hex8_2p"), Game.new("hex8_2p")
    first = [model.analyze(game, simulations=4, seed=seed) for seed in (None, 1, 2, -(2**70))]
    model.analyze(game, simulations=100)
    assert first == [model.analyze(game, simulations=4, seed=s) for s in (None, 1, 2, -(2**70))]
    assert len(set(first)) == 4


def test_network_without_fused_kernels_plays():
    network = initial_network(Config.parse("hex8_3p"), 1, "tiny", blocks=1, attention=1)
    model = Model(network.eval(), "hex8_3p", "0" * 64)
    assert model.best_move(model.new_game(), simulations=2).startswith("place_ring")


START = (
    "RR1|hex8|n=2|ph=ring_placement|p=1|hand=18,18|elim=0,0|terr=0,0|S=|M=|C="
    "|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-"
)


@pytest.mark.parametrize(
    ("game", "simulations", "message"),
    [
        (lambda: Game.new("hex8_3p"), 1, "hex8_2p, but the game is hex8_3p"),
        (lambda: Game.from_text(START, lps_rounds=2), 1, "custom rules"),
        (lambda: Game.from_text(START.replace("18,18", "19,17")), 1, "seat 1 has 19"),
        (lambda: Game.from_text(START.replace("elim=0", "elim=3")), 1, "field elim"),
        (lambda: Game.from_text(START.replace("18,18|elim=0", "9,9|elim=18")), 1, "already won"),
        (lambda: Game.new("hex8_2p"), 0, "simulations"),
        (lambda: Game.new("hex8_2p"), 10**6, "simulations"),
    ],
)
def test_unsuitable_arguments_are_rejected(game, simulations, message):
    for method in (get_model("hex8_2p").analyze, get_model("hex8_2p").best_move):
        with pytest.raises(EngineError, match=message):
            method(game(), simulations=simulations)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p", "hex8_4p"])
def test_reachable_positions_are_accepted(config):
    for game in play_randomly(config, 3):
        check_position(Game.from_text(game.state), config)


@pytest.mark.extended
def test_every_legal_move_is_found_without_listing_the_others():
    games = [
        Game.from_text(RECOVERY),
        *play_randomly("square8_3p", 4),
        *play_randomly("hex8_3p", 4),
    ]
    for game in games:
        for move in game.legal()[:: 1 + len(game.legal()) // 20]:
            game.copy().play(move)


def test_model_file_determines_the_configuration(tmp_path):
    path = save_model(tmp_path, "square8_3p")
    model = load_model(path)
    assert (model.new_game().config, model.sha256) == ("square8_3p", path.stem)
    with pytest.raises(ModelError, match="square8_3p, not hex8_2p"):
        load_model(str(path), config="hex8_2p")
    path.write_bytes(path.read_bytes()[:-1])
    for reference in (path, tmp_path / "absent"):
        with pytest.raises(ModelError):
            load_model(reference)
