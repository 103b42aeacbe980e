"""`ringrift serve`: return a model's moves over HTTP.

ringrift serve
ringrift serve cpu-champion builtin --host 0.0.0.0 --port 8001 --allow-unauthenticated
ringrift serve hex8_2p:champion square8_2p:champion --port 9000
ringrift serve champion.safetensors --host 0.0.0.0 --token-file serve.token
"""

import errno
import ipaddress
import os
import socket
import sys
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from ringrift.base.bounded import KIB
from ringrift.base.errors import UserError
from ringrift.base.text import read_text
from ringrift.cli.shared.options import MODEL_HELP, ModelName, flag, number
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.streams import exit_without_cleanup
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS
from ringrift.serve.memory import DEFAULT_MAX_WORKERS, MemoryPlan, has_cuda_build, plan_memory
from ringrift.serve.messages import DEFAULT_TIME_LIMIT_S, Limits
from ringrift.settings.variables import SERVE_TOKEN_VARIABLE

MIN_TOKEN_LENGTH = 16
DEFAULT_MAX_SIMULATIONS = 1024
MAX_TIME_LIMIT_S = 3600.0


def serve(
    *models: Annotated[
        ModelName,
        Parameter(
            help=f"Models, one per game configuration: {MODEL_HELP}. A plain champion covers every "
            "configuration that has one, and builtin covers the rest. Default: champion."
        ),
    ],
    config: Annotated[
        str | None, Parameter(help="Game configuration, if the model does not determine it.")
    ] = None,
    host: Annotated[
        str,
        Parameter(
            help="IP address to listen on. Any but 127.0.0.1 requires a token or "
            "--allow-unauthenticated."
        ),
    ] = "127.0.0.1",
    port: Annotated[int, number("Port to listen on; 0 selects a free port.", 0, 65_535)] = 8780,
    token_file: Annotated[
        Path | None,
        Parameter(
            help=f"File with the bearer token for clients. Default: ${SERVE_TOKEN_VARIABLE}."
        ),
    ] = None,
    allow_unauthenticated: Annotated[
        bool,
        flag("Serve other machines without a token, as the web game needs. Use a private network."),
    ] = False,
    simulations: Annotated[
        int, number("Default search budget per move.", 1, MAX_SIMULATIONS)
    ] = DEFAULT_SIMULATIONS,
    max_simulations: Annotated[
        int | None,
        number(
            f"Largest budget that a request may set. Default: {DEFAULT_MAX_SIMULATIONS}, or "
            "--simulations if higher.",
            1,
            MAX_SIMULATIONS,
        ),
    ] = None,
    max_queue: Annotated[
        int, number("Requests that may wait; further requests get status 429.", 0, 1024)
    ] = 64,
    time_limit: Annotated[
        float,
        Parameter(help="Seconds in which a move is answered, including its wait for a worker."),
    ] = DEFAULT_TIME_LIMIT_S,
    workers: Annotated[
        int | None,
        number(
            f"Processes that search. Default: one per core, up to {DEFAULT_MAX_WORKERS}.", 1, 256
        ),
    ] = None,
    device: Annotated[
        Literal["cpu", "cuda", "mps"],
        Parameter(help="Where large models run. Small models such as scout always use the CPU."),
    ] = "cpu",
    target: Target = LOCAL_NODE,
    as_json: Annotated[
        bool, flag("When ready, print the URL and models as JSON.", "--json")
    ] = False,
) -> None:
    """Serve a model's moves over HTTP, for the RingRift web game and other game servers.

    Follows promotions and rollbacks without a restart, and keeps serving while the node is down.
    Listens on loopback unless --host is set. Ctrl-C or SIGTERM finishes accepted requests first.
    """
    max_simulations = max_simulations or max(simulations, DEFAULT_MAX_SIMULATIONS)
    if simulations > max_simulations:
        raise UserError(f"--simulations {simulations} exceeds --max-simulations {max_simulations}.")
    if not 0 < time_limit <= MAX_TIME_LIMIT_S:
        raise UserError(
            f"Invalid --time-limit {time_limit:g}: expected above 0 and at most "
            f"{MAX_TIME_LIMIT_S:g} seconds."
        )
    token = read_token(token_file)
    if token is not None and allow_unauthenticated:
        raise UserError(
            f"--allow-unauthenticated cannot be combined with the token in "
            f"{token_file or SERVE_TOKEN_VARIABLE}. Remove one of them."
        )
    host = check_host(host, may_expose=token is not None or allow_unauthenticated)

    import trio

    from ringrift.base.limits import raise_open_file_limit
    from ringrift.ops.models import announce_compilation
    from ringrift.serve.follower import ModelFollower
    from ringrift.serve.run import run_server
    from ringrift.settings.logs.setup import logging_to

    raise_open_file_limit()  # Each queued request holds a connection.
    memory = _plan_memory(workers)
    with open_registry(target) as registry:
        cpu_limit_s = time_limit if device == "cpu" else None
        references = models or ("champion",)
        follower = ModelFollower(registry, references, config, cpu_limit_s=cpu_limit_s)
        listener = _listen(host, port)
        url = f"http://{f'[{host}]' if ':' in host else host}:{listener.getsockname()[1]}"

        def report_ready() -> None:
            if as_json:
                print_json({"url": url, "models": follower.describe()})
            else:
                print(f"Serving {', '.join(follower.configs)} at {url}. Try:")
                header = "" if token is None else ' -H "Authorization: Bearer $TOKEN"'
                print(f"""  curl{header} {url}/move -d '{{"config": "{min(follower.configs)}"}}'""")
            sys.stdout.flush()

        announce_compilation(Console())
        limits = Limits(
            simulations,
            max_simulations,
            max_queue,
            time_limit_s=time_limit,
            worker_memory_bytes=memory.worker_bytes,
            max_buffered_bytes=memory.buffered_bytes,
            device=device,
        )
        with listener, logging_to(None, "info"):
            trio.run(run_server, listener, follower, limits, memory.workers, token, report_ready)
        exit_without_cleanup(0)


def _plan_memory(workers: int | None) -> MemoryPlan:
    from ringrift.base.limits import detect_usable_cores, detect_usable_memory

    plan = plan_memory(detect_usable_memory().total_bytes, detect_usable_cores(), workers)
    if (shortage := plan.describe_shortage(has_cuda=has_cuda_build())) is not None:
        warn(shortage)
    return plan


def read_token(file: Path | None) -> str | None:
    """Return the token from `file` or the environment, if any."""
    if file is not None:
        try:
            token = read_text(file, 4 * KIB).strip()
        except OSError as error:
            raise UserError(f"--token-file: {file} cannot be read ({error.strerror}).") from error
    elif SERVE_TOKEN_VARIABLE in os.environ:
        token = os.environ[SERVE_TOKEN_VARIABLE].strip()
    else:
        return None
    if len(token) < MIN_TOKEN_LENGTH or not all("!" <= letter <= "~" for letter in token):
        raise UserError(
            f"Invalid token in {file or SERVE_TOKEN_VARIABLE}: expected at least "
            f"{MIN_TOKEN_LENGTH} ASCII characters without spaces. Generate one with "
            "`openssl rand -hex 32`"
        )
    return token


def check_host(host: str, *, may_expose: bool) -> str:
    """Return the IP address to listen on, which must be loopback unless `may_expose`."""
    try:
        address = str(ipaddress.ip_address("127.0.0.1" if host == "localhost" else host))
    except ValueError:
        raise UserError(
            f"Invalid --host {host!r}: expected an IP address, such as 127.0.0.1 or 0.0.0.0."
        ) from None
    if address != "127.0.0.1" and not may_expose:
        raise UserError(
            f"--host {host} requires a token. Pass --token-file FILE or set "
            f"{SERVE_TOKEN_VARIABLE}. The web game sends none, so it needs "
            "--allow-unauthenticated and a private network."
        )
    return address


def _listen(host: str, port: int) -> socket.socket:
    from ringrift.node.net.server import BindError, bind

    try:
        return bind(host, port)
    except BindError as error:
        if isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EADDRINUSE:
            raise UserError(
                f"Port {port} of {host} is already in use. Choose another with --port.", exit_code=1
            ) from error
        raise UserError(str(error)) from error
