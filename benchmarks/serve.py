"""Measure the move server's latency, its memory, and its reliability under load.

    python -m benchmarks.serve [--positions 200] [--games 16] [--requests 10000]

It starts a node that runs no jobs, imports two hex8_2p models and runs `ringrift serve champion
builtin` with its defaults. It needs Linux and takes about five minutes. It exits 1 if a target is
missed.

1. Overhead. Each position is searched with 64 simulations by `Model.best_move` in this process,
   and by the server from its notation and from its move list. Both run the same search, so the
   ratio is the cost of serving. `wall` includes this client's HTTP code; `CPU` covers the server
   and is less affected by other load.
2. Latency. One client plays at level 5 on the small boards.
3. Load. Clients play at level 10 on all twelve configurations while the other model is promoted
   and rolled back, and then the node is stopped.
4. Memory. The clients play at level 6, and the resident size of the server's processes is sampled.
"""

import argparse
import http.client
import json
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import urlopen

import psutil
import torch

from benchmarks.serve_load import Results, play, play_concurrently
from ringrift import Client, ClientError, Config, Game, builtin, load_model
from ringrift.builtin import ladder
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import CONFIGS
from ringrift.player.first_turn import is_first_turn
from ringrift.player.levels import MAX_LEVEL
from ringrift.train.base.process import retain_freed_memory
from ringrift.wire.actions import SetChampion

CONFIG = Config.parse("hex8_2p")
SIMULATIONS = 64
WARM_UP_POSITIONS = 10
MAX_RATIO = 1.5
MAX_IDLE_LATENCY_S = 0.1
MAX_LOADED_LATENCY_S = 5.0
MAX_MEMORY_GROWTH = 1.02
PHASE_S = 20.0
TIMEOUT_S = 180.0
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
PROFILE = """
[node]
disk_floor_bytes = 0
[worker]
kinds = []
[pipeline]
configs = ["hex8_2p"]
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
"""


@contextmanager
def run_process(*arguments: object, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    command = [*RINGRIFT, *map(str, arguments)]
    with (
        log.open("wb") as stderr,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr) as process,
    ):
        try:
            yield process
        except Exception:
            print(log.read_text()[-2000:], file=sys.stderr)
            raise
        finally:
            process.terminate()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(ClientError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(f"The condition was not met within {TIMEOUT_S:g} s.")


def find_port_offset() -> int:
    while True:
        offset = random.randrange(2_000, 20_000)
        with suppress(OSError), ExitStack() as stack:
            for port in (8770, 8775, 8790):
                stack.enter_context(socket.create_server(("127.0.0.1", port + offset)))
            return offset


def post_move(connection: http.client.HTTPConnection, body: object) -> tuple[int, Any]:
    """Return the status and the JSON body."""
    connection.request("POST", "/move", json.dumps(body).encode())
    response = connection.getresponse()
    return response.status, json.loads(response.read())


def sample_decisions(count: int) -> list[tuple[Game, list[str]]]:
    """Return one decision from each of `count` random games, so that no search tree is reused.

    The first turn is left out, because the server compares whole turns there.
    """
    rng, samples = random.Random(1), []
    for _ in range(count):
        game, moves, decisions = Game.new(CONFIG.name), [], []
        while legal := game.legal():
            if len(legal) > 1 and not is_first_turn(game.tables, game.row):
                decisions.append((game.copy(), list(moves)))
            moves.append(rng.choice(legal))
            game.play(moves[-1])
        samples.append(rng.choice(decisions))
    return samples


def measure_overhead(address: str, server_pid: int, model: Path, positions: int) -> bool:
    samples = sample_decisions(positions)
    player = load_model(model, device="cpu")
    for game, _ in sample_decisions(positions + WARM_UP_POSITIONS)[positions:]:
        player.best_move(game, simulations=SIMULATIONS)
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    pids = [server_pid, *(worker.pid for worker in psutil.Process(server_pid).children())]
    server_clocks = [(~pid << 3) | 2 for pid in pids]  # as from clock_getcpuclockid(3)
    wall, cpu = Counter[str](), Counter[str]()

    @contextmanager
    def measure(name: str, *clocks: int) -> Iterator[None]:
        wall_start, cpu_start = time.perf_counter(), sum(map(time.clock_gettime, clocks))
        yield
        wall[name] += time.perf_counter() - wall_start
        cpu[name] += sum(map(time.clock_gettime, clocks)) - cpu_start

    with closing(connection):
        for game, moves in samples:
            with measure("in process", time.CLOCK_THREAD_CPUTIME_ID):
                player.best_move(game, simulations=SIMULATIONS)
            for name, body in (("position", {"position": game.state}), ("moves", {"moves": moves})):
                with measure(f"served, {name}", *server_clocks):
                    status, reply = post_move(connection, {"config": CONFIG.name} | body)
                assert status == 200, reply
    length = sum(len(moves) for _, moves in samples) / positions
    print(f"{positions} positions, {length:.0f} moves into the game on average")
    print(f"{'':18}{'wall ms':>8}{'ratio':>7}{'CPU ms':>8}{'ratio':>7}")
    for name in wall:
        columns = (
            f"{1e3 * t[name] / positions:8.2f}{t[name] / t['in process']:7.2f}" for t in (wall, cpu)
        )
        print(f"{name:18}{''.join(columns)}")
    return all(max(times.values()) <= MAX_RATIO * times["in process"] for times in (wall, cpu))


def measure_idle_latency(address: str) -> bool:
    results = Results()
    small_boards = [config.name for config in CONFIGS if not is_large_board(config.name)]
    for _ in islice(play(address, small_boards, 5, 0, results), 1000):
        pass
    print(f"Level 5, idle: {results}")
    return not results.failures and results.percentile_s(0.99) < MAX_IDLE_LATENCY_S


def is_served(address: str, sha256: str) -> bool:
    with urlopen(f"http://{address}/status", timeout=TIMEOUT_S) as response:
        return sha256 in response.read().decode()


def measure_load(
    address: str, configs: list[str], node: Client, hashes: list[str], stop_node: Callable[[], None]
) -> bool:
    with play_concurrently(address, configs, MAX_LEVEL) as results:
        for name, model, expected in (
            ("Promotion", hashes[1], hashes[1]),
            ("Rollback", None, hashes[0]),
        ):
            time.sleep(PHASE_S)
            node.act(SetChampion(config=CONFIG.name, model=model))
            changed = time.monotonic()
            wait_until(partial(is_served, address, expected))
            print(f"{name}: served after {time.monotonic() - changed:.1f} s")
        time.sleep(PHASE_S)
        stop_node()
        time.sleep(PHASE_S)
    print(f"Level {MAX_LEVEL}, {len(configs)} games: {results}")
    return not results.failures and results.percentile_s(0.99) < MAX_LOADED_LATENCY_S


def measure_memory(address: str, configs: list[str], server_pid: int, requests: int) -> bool:
    server = psutil.Process(server_pid)
    sizes: list[int] = []
    with play_concurrently(address, configs, 6) as results:
        for fifth in range(1, 6):
            while len(results.durations_s) + len(results.failures) < fifth * requests / 5:
                time.sleep(0.1)
            sizes.append(sum(each.memory_info().rss for each in (server, *server.children())))
    print(f"Level 6, {len(configs)} games: {results}")
    print(f"Memory after each fifth: {', '.join(f'{size >> 20:,}' for size in sizes)} MiB")
    return not results.failures and sizes[-1] <= MAX_MEMORY_GROWTH * sizes[0]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--positions", type=int, default=200)
    parser.add_argument("--games", type=int, default=16, help="concurrent games under load")
    parser.add_argument("--requests", type=int, default=10_000, help="for the memory check")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    configs = [config.name for config in islice(cycle(CONFIGS), options.games - 1)] + [CONFIG.name]
    models = [builtin.get_model_path(CONFIG.name), ladder.MODEL_PATH]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rr-")))
        (folder / "profile.toml").write_text(PROFILE)
        target = ("--profile", folder / "profile.toml", "--data", folder / "node")
        sentinel = stack.enter_context(
            run_process("node", *target, "--port-offset", find_port_offset(), log=folder / "1.log")
        )
        node = stack.enter_context(Client(folder / "node" / "node.sock"))
        wait_until(lambda: node.status().readiness == "ready")
        subprocess.run([*RINGRIFT, "import", *models, *target], check=True, stdout=sys.stderr)
        imported = sorted(node.models().models, key=lambda model: model.generation)
        hashes = [model.sha256 for model in imported]
        node.act(SetChampion(config=CONFIG.name, model=hashes[0]))
        wait_until(lambda: any(model.status == "champion" for model in node.models().models))

        arguments = ("serve", "champion", "builtin", *target, "--port", 0, "--json")
        server = stack.enter_context(run_process(*arguments, log=folder / "2.log"))
        address = urlsplit(json.loads(server.stdout.readline())["url"]).netloc
        checks = [
            measure_overhead(address, server.pid, models[0], options.positions),
            measure_idle_latency(address),
            measure_load(address, configs, node, hashes, sentinel.terminate),
            measure_memory(address, configs, server.pid, options.requests),
        ]
    return 0 if all(checks) else 1


if __name__ == "__main__":
    sys.exit(main())
