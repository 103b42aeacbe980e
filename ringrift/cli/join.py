"""`ringrift init` and `ringrift join`: create or join a cluster.

ringrift init --timing lan
ringrift join  # find a cluster, and ask to be admitted
ringrift join --at 10.0.0.5
ringrift join rr1.…  # a token from `ringrift token create`
ringrift join --join-file token --name gpu-3
"""

import sys
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.shared.options import AsJson, DataDirectory, JoinFile, NodeProfile
from ringrift.cli.shared.output import Console, json_result, print_note
from ringrift.cli.shared.paths import NameOrPath
from ringrift.ops.join_token import TERMINAL_HINT, TokenSource
from ringrift.wire.join import Timing

Name = Annotated[str | None, Parameter(help="Name of this member. Default: the host name.")]


def init(
    *,
    name: Name = None,
    timing: Annotated[
        Timing, Parameter(help="Network latency class, which determines all timeouts.")
    ] = "lan",
    root: Annotated[
        Path | None,
        Parameter(
            help="Where to write the root key. Move it away once the voters have joined. "
            "Default: a new file in ~/.config/ringrift."
        ),
    ] = None,
    profile: NodeProfile = None,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Create a cluster with this machine as its first voter.

    Writes the root key and prints the next steps. A standalone node keeps its games and models,
    and is restarted if it is running. For a single machine, `ringrift up` is enough.
    """
    from ringrift.ops.cluster_setup import initialize

    with json_result(as_json) as result:
        result.update(initialize(profile, data, name, timing, root, Console()))


def join(
    # Variadic, because the shell splits a wrapped token in `ringrift join $(cat token)`.
    *token: Annotated[
        NameOrPath,
        Parameter(
            help="The output of `ringrift token create`, a file with it, or - for standard input.",
            allow_leading_hyphen=True,
        ),
    ],
    join_file: JoinFile = None,
    at: Annotated[
        str | None,
        Parameter(help="A voter's HOST or HOST:PORT, if mDNS and Tailscale cannot find it."),
    ] = None,
    name: Name = None,
    profile: NodeProfile = None,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Join a cluster as a node, operator or viewer.

    Without a token, finds clusters through mDNS and Tailscale, and asks to be admitted. Both ends
    then confirm a code; see `ringrift admit`. A running standalone node restarts as the new member,
    and its games and models are kept for import. Otherwise, run `ringrift node` afterwards.

    A token is read from an argument, a file, standard input or RINGRIFT_JOIN_TOKEN. With a token,
    exits 0 if already a member of that cluster, after renewing an expired certificate.
    """
    from ringrift.ops import cluster_setup

    source = TokenSource.take(join_file, " ".join(token) if token else None)
    with json_result(as_json) as result:
        # Scripts pipe a token to a plain `ringrift join`.
        is_piped = not source.is_given and at is None and not sys.stdin.isatty()
        if is_piped:
            print_note(f"Reading a join token from standard input. {TERMINAL_HINT}")
        if source.is_given or is_piped:
            result.update(cluster_setup.join(source, profile, data, name, at, Console()))
        else:
            result.update(cluster_setup.request_admission(profile, data, name, at, Console()))
