"""The web game's routes never count towards its circuit breaker for a well-formed request."""

import threading

import pytest
import trio
from structlog.testing import capture_logs

from ringrift import Game
from ringrift.serve.messages import ModelIdentity, ModelStatus
from tests.support.serve import LIMITS, connect
from tests.support.webgame import WebGame, to_notation


def build_request(config="hex8_2p", **state):
    request = WebGame(Game.new(config)).build_request()
    request["game_state"] |= state
    return request


def build_board(**contents):
    return build_request(board={"stacks": {}, "markers": {}, "collapsedSpaces": {}} | contents)


async def read_null_moves(client, reason):
    lines = (await client.get("/metrics")).text.splitlines()
    series = f'ringrift_serve_null_moves_total{{reason="{reason}"}} '
    return next(float(line.removeprefix(series)) for line in lines if line.startswith(series))


async def test_move_is_legal_and_repeats_with_its_seed():
    request = build_request(history=[{"unused": "x" * 200_000}]) | {"ai_type": "mcts"}
    async with connect("hex8_2p") as client:
        first, second = [(await client.post("/ai/move", json=request)).json() for _ in range(2)]
        metrics = (await client.get("/metrics")).text
    assert to_notation(first["move"]) in Game.new("hex8_2p").legal()
    assert (first["move"], first["difficulty"]) == (second["move"], 1)
    assert 0 <= first["evaluation"] <= 1
    assert 'ringrift_serve_requests_total{route="/ai/move",status="200"} 2.0' in metrics


@pytest.mark.extended
@pytest.mark.parametrize(
    ("request_body", "reason"),
    [
        (build_request("square8_2p"), "unknown_config"),
        (build_request(boardType="triangle"), "unknown_config"),
        (build_request(currentPhase="chain_capture"), "invalid_position"),
        (build_request(currentPhase="a|b"), "invalid_position"),
        (build_request(currentPlayer=2), "invalid_position"),
        (build_request(victoryThreshold=-1), "invalid_position"),
        (build_request(rulesOptions={"ringsPerPlayer": 30}), "invalid_position"),
        (
            build_request(board={"stacks": {}, "markers": {}, "collapsedSpaces": {"9,9": 1}}),
            "invalid_position",
        ),
        (
            build_request(
                board={"stacks": {"0,0,0": {"rings": [1]}}, "markers": {}, "collapsedSpaces": {}}
            ),
            "invalid_position",
        ),
        (build_board(collapsedSpaces={"0,0,0": 0}), "invalid_position"),
        (build_board(markers={"0,0,0": {"player": 5}}), "invalid_position"),
        (build_board(stacks={"0,0,0": {"rings": [1] * 9000}}), "invalid_position"),
        (build_request(players=3), "invalid_position"),
        (build_request(players=[]), "invalid_position"),
        (build_request(id="x" * 100_000), "invalid_position"),
        (build_request() | {"player_number": 0}, "invalid_position"),
        (build_request(winner=1), "game_over"),
    ],
)
async def test_unplayable_position_gets_a_counted_null_move(request_body, reason):
    async with connect("hex8_2p") as client:
        with capture_logs() as logs:
            response = await client.post("/ai/move", json=request_body)
        assert [entry["code"] for entry in logs] == [reason]
        assert (response.status_code, response.json()["move"]) == (200, None)
        assert response.json()["reason"]
        assert await read_null_moves(client, reason) == 1


@pytest.mark.parametrize(
    ("path", "body", "status", "named"),
    [
        ("/ai/move", {}, 400, "game_state"),
        ("/ai/move", build_request() | {"difficulty": 11}, 400, "difficulty"),
        ("/ai/evaluate_position", build_request(players=3), 400, "players"),
        ("/ai/move", build_request(history="x" * LIMITS.max_body_bytes), 413, "bytes"),
        ("/ai/evaluate_position", [], 400, "object"),
        ("/ai/choice/line_order", {"options": []}, 400, "options"),
        ("/ai/choice/unknown", {"options": [1]}, 404, "/ai/move"),
    ],
)
async def test_malformed_request_is_named_counted_and_logged(path, body, status, named):
    async with connect("hex8_2p") as client:
        with capture_logs() as logs:
            response = await client.post(path, json=body)
        metrics = (await client.get("/metrics")).text
    assert response.status_code == status
    assert [(entry["path"], entry["status"]) for entry in logs] == [(path, status)]
    assert named in logs[0]["response"]
    route = "other" if status == 404 else path
    assert f'ringrift_serve_requests_total{{route="{route}",status="{status}"}} 1.0' in metrics
    assert named in response.json()["error"]


async def test_loading_server_is_unhealthy_and_returns_null_moves():
    async with connect() as client:
        assert (await client.get("/health")).status_code == 503
        response = await client.post("/ai/move", json=build_request())
        assert (response.status_code, response.json()["move"]) == (200, None)
        assert await read_null_moves(client, "loading") == 1
        proxied = await client.post("/ai/move", json={}, headers={"Ringrift-Failover": "1"})
        assert (proxied.status_code, await read_null_moves(client, "loading")) == (503, 1)


async def test_stale_model_is_reported_but_keeps_the_server_healthy():
    statuses = tuple(
        ModelStatus("champion", ModelIdentity(config, "", None), None, stale=config == "hex8_3p")
        for config in ("hex8_2p", "hex8_3p")
    )
    async with connect("hex8_2p", statuses=statuses) as client:
        health, metrics = await client.get("/health"), (await client.get("/metrics")).text
    assert health.status_code == 200
    assert health.json() == {"status": "healthy", "stale_models": ["hex8_3p"]}
    assert 'ringrift_serve_model_stale{config="hex8_2p"} 0.0' in metrics
    assert 'ringrift_serve_model_stale{config="hex8_3p"} 1.0' in metrics


async def test_full_queue_returns_a_null_move_and_no_error():
    gate, responses = threading.Lock(), []
    async with connect("hex8_2p", gate=gate) as client, trio.open_nursery() as nursery:

        async def post():
            responses.append(await client.post("/ai/move", json=build_request()))

        with gate:
            for _ in range(3):
                nursery.start_soon(post)
            while not responses:
                await trio.sleep(0.001)
    assert [response.status_code for response in responses] == [200] * 3
    assert [response.json()["move"] is None for response in responses] == [True, False, False]


@pytest.mark.extended
async def test_other_routes_answer_as_the_game_expects():
    async with connect("hex8_2p") as client:

        async def post(path, body):
            response = await client.post(path, json=body)
            assert response.status_code == 200
            return response.json()

        evaluation = await post("/ai/evaluate_position", build_request())
        shares = [evaluation["per_player"][seat]["winProbability"] for seat in "12"]
        margins = [evaluation["per_player"][seat]["totalEval"] for seat in "12"]
        assert sum(shares) == pytest.approx(1)
        assert margins == pytest.approx([100 * share - 50 for share in shares])
        assert evaluation["evaluation_scale"] == "zero_sum_margin"
        assert (evaluation["move_number"], evaluation["board_type"]) == (0, "hex8")
        score = (await post("/ai/evaluate", build_request()))["score"]
        assert score == pytest.approx(shares[0], abs=0.05)
        assert (await post("/ai/evaluate_position", build_request("hex8_3p")))["per_player"] == {}
        finished = await post("/ai/evaluate_position", build_request(winner=2))
        assert finished["per_player"]["2"] == {"totalEval": 50, "winProbability": 1}
        assert "empty_evaluations_total 1.0" in (await client.get("/metrics")).text
        choice = await post("/ai/choice/region_order", {"options": [{"regionId": "0"}, {}]})
        assert choice["selectedOption"] == {"regionId": "0"}
        assert (await post("/api/online-learning/learn_from_game", {}))["success"] is False
        assert len((await client.get("/internal/ladder/health")).json()["levels"]) == 10
        assert (await client.get("/health")).json() == {"status": "healthy"}
