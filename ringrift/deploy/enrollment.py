"""Get certificates for hosts with join tokens: for new hosts, and after an expiry."""

from collections.abc import Iterable, Mapping
from typing import Final

from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet
from ringrift.deploy.host import HostError, find_cluster_status
from ringrift.wire.actions import CreateToken
from ringrift.wire.join import Role

TOKEN_LIFETIME_S: Final = 900
JOIN_RETRY_S: Final = 3.0
RETRYABLE_EXIT_CODE: Final = 1


def create_tokens(fleet: Fleet, roles: Mapping[str, Role], timeout_s: float) -> dict[str, str]:
    """Return a single-use token for each host, waiting for a leader. Other hosts fail."""
    tokens = dict[str, str]()
    deadline = fleet.runtime.now() + timeout_s
    while missing := [host for host in fleet.usable(roles) if host not in tokens]:
        states = fleet.observe()
        try:
            if (view := find_cluster_status(states)) is None:
                raise HostError("the cluster has no leader")
            for host in missing:
                request = CreateToken(role=roles[host], lifetime_s=TOKEN_LIFETIME_S)
                tokens[host] = fleet.act(view[0], request).token or ""
        except HostError as error:
            is_running = any(state.has_process for state in states.values())
            if not is_running or fleet.runtime.now() >= deadline:
                for host in (host for host in missing if host not in tokens):
                    fleet.fail(host, HostError(f"cannot create a join token: {error}"))
            else:
                fleet.runtime.sleep(POLL_INTERVAL_S)
    return tokens


def join_host(fleet: Fleet, host: str, token: str, timeout_s: float) -> None:
    """Run `ringrift join` on a host, retrying while that may help. Raises `HostError`."""
    runtime = fleet.runtime
    deadline, reported = runtime.now() + timeout_s, False
    while True:
        try:
            fleet.call(host, "join_cluster", token=token)
            break
        except HostError as error:
            if error.exit_code != RETRYABLE_EXIT_CODE or runtime.now() >= deadline:
                raise
            if not reported:
                runtime.log(f"{host}: retrying. {error}")
            reported = True
        runtime.sleep(JOIN_RETRY_S)


def renew_hosts(fleet: Fleet, hosts: Iterable[str], timeout_s: float) -> None:
    """Replace the expired certificates of non-voters. A running node loads its new certificate."""
    tokens = create_tokens(fleet, dict.fromkeys(hosts, "node"), timeout_s)

    def renew(host: str) -> None:
        join_host(fleet, host, tokens[host], timeout_s)
        if fleet.inspect(host).needs_token:
            raise HostError(
                "its certificate has expired, and its release cannot renew it with a token; run "
                "`ringrift operator authority --root FILE` on it, then restart it"
            )
        fleet.record(host, "renewed its expired certificate")

    fleet.run_on(tokens, renew)
