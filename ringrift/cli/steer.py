"""The verbs that change desired state: nodes, configurations, work, members and voters."""

import re
import sys
import time
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import App, Parameter

from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    fail,
    flag,
    number,
    open_client,
    parse_duration,
    print_json,
    require_confirmation,
    warn,
)
from ringrift.wire import actions
from ringrift.wire.impact import action_warnings
from ringrift.wire.join import Role, Timing
from ringrift.wire.views import WorkView

if TYPE_CHECKING:
    from ringrift.client import Client

POLL_INTERVAL_S = 0.5
STALE_POLL_INTERVAL_S = 0.1
# Hosts such as "ünit" gave their nodes ids that begin with a hyphen; a node may still have one.
NodeName = Annotated[
    str | None,
    Parameter(
        help="Name or id of a node; the one that is asked, if none.", allow_leading_hyphen=True
    ),
]
Yes = Annotated[bool, flag("Do not ask for confirmation if this would lose the quorum.")]
ConfigName = Annotated[str, Parameter(help="A configuration, e.g. hex8_2p.")]


def drain(
    node: NodeName = None,
    /,
    *,
    deadline: Annotated[
        str | None,
        Parameter(
            help="What runs may go on for so long (30m, 2h) before it is handed in; at once if not "
            "given."
        ),
    ] = None,
    timeout: Annotated[
        str | None,
        Parameter(help="Exit with code 1 if the node is not drained in this time, such as 10m."),
    ] = None,
    detach: Annotated[bool, flag("Do not wait until the node is drained.")] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Let a node claim no more work; its children hand in what they have."""
    for_s = (
        None
        if deadline is None
        else parse_duration(deadline, "--deadline", minimum="1s", maximum="30d")
    )
    timeout_s = (
        None
        if timeout is None
        else parse_duration(timeout, "--timeout", minimum="1s", maximum="30d")
    )
    with open_client(target) as client:
        drained = _node_id(client, node)
        request = actions.SetNodeMode(node=drained, mode="draining", deadline_s=for_s)
        since = _submit_with_warnings(client, request)
        if not detach:
            _await_drained(client, drained, since, timeout_s)


def _await_drained(client: "Client", node: str, since: int, timeout_s: int | None) -> None:
    """Say how much is left until nothing is; the drain itself goes on if this is interrupted."""
    told, started = -1, time.monotonic()
    while True:
        status = client.status()
        if status.applied_index < since:  # a picture from before it was decided
            time.sleep(STALE_POLL_INTERVAL_S)
            continue
        found = [view for view in status.nodes if view.id == node]
        if not found or found[0].mode == "active":
            fail(f"{node} is not to be drained any more", 1)
        if found[0].mode == "drained":
            print(f"{node} is drained.")
            return
        items = found[0].items
        waiting = f"{items} items left on {node}" if items else f"Copying files from {node}"
        if timeout_s is not None and time.monotonic() - started >= timeout_s:
            fail(f"Timed out after {timeout_s} s; the drain continues. {waiting}", 1)
        if items != told:
            told = items
            print(f"{waiting}; press Ctrl-C to stop waiting.", file=sys.stderr)
        time.sleep(POLL_INTERVAL_S)


def undrain(node: NodeName = None, /, *, target: Target = LOCAL_NODE) -> None:
    """Let a drained node claim work again."""
    with open_client(target) as client:
        _decide(client, actions.SetNodeMode(node=_node_id(client, node), mode="active"))


def restart(node: NodeName = None, /, *, yes: Yes = False, target: Target = LOCAL_NODE) -> None:
    """End a node cleanly; its sentinel starts it anew."""
    with open_client(target) as client:
        _submit_with_warnings(client, actions.RestartNode(node=_node_id(client, node)), yes=yes)


def pause(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Make no new work for a configuration; running items finish."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="paused"))


def resume(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Make work for a paused configuration again."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="active"))


def promote(
    config: ConfigName,
    network: Annotated[str, Parameter(help="Its hash, or the first digits of it.")],
    /,
    *,
    target: Target = LOCAL_NODE,
) -> None:
    """Make a network champion of its configuration, without a test."""
    _change_champion(
        target,
        actions.SetChampion(config=parse_config_name(config), model=parse_hash_prefix(network)),
    )


def rollback(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Go back to the champion before this one."""
    _change_champion(target, actions.SetChampion(config=parse_config_name(config)))


def _change_champion(target: Target, request: actions.SetChampion) -> None:
    with open_client(target) as client:
        outdated = client.status().active_format is None
        _decide(client, request)
    if outdated:
        warn(
            "This node runs an earlier release, so only the champion changed. Resetting the "
            "self-play model and training parent requires every node to be upgraded."
        )


INVALID_REQUEST_STATUSES = (400, 404)
"""How a node answers a request that cannot be right, now or later."""


def submit_action(target: Target, request: actions.ActionRequest) -> None:
    """Have something decided, and say what came of it."""
    with open_client(target) as client:
        _decide(client, request)


def require_upgraded_node(target: Target) -> None:
    """Exit with an explanation if the node runs ringrift 0.1.0, which lacks this command."""
    with open_client(target) as client:
        status = client.status()
    if status.supported_format is None:
        fail(
            f"{status.name} runs an earlier release without this feature. Upgrade and restart it", 1
        )


def _submit_with_warnings(
    client: "Client", request: actions.ActionRequest, *, yes: bool = False
) -> int:
    """Print an action's warnings and submit it. On a terminal, confirm a loss of quorum first."""
    warnings = action_warnings(client.status(), request)
    for warning in warnings:
        warn(warning.message)
    if any(warning.code == "quorum" for warning in warnings) and not yes and sys.stdin.isatty():
        # The prompt goes to stderr so that it is visible when stdout is redirected.
        print("Continue? [y/N] ", end="", file=sys.stderr, flush=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            fail("Cancelled; nothing was changed", 2)
    return _decide(client, request)


def _decide(client: "Client", request: actions.ActionRequest) -> int:
    """Return the log entry that decided it; what names something that there is not, or is wrong in
    another way, ends the program."""
    from ringrift.client import RefusedError

    try:
        reply = client.act(request)
    except RefusedError as error:
        fail(str(error), 2 if error.status in INVALID_REQUEST_STATUSES else 1)
    print(f"{reply.text} (log #{reply.index})")
    return reply.index


def _node_id(client: "Client", wanted: str | None) -> str:
    status = client.status()
    if wanted is None:
        return status.node_id
    found = [node.id for node in status.nodes if wanted in (node.id, node.name)]
    if not found:
        known = ", ".join(node.name for node in status.nodes) or "none"
        fail(f"There is no node {wanted!r}; known are {known}", 2)
    if len(found) > 1:
        fail(f"Several nodes are named {wanted!r}; give an id: {', '.join(found)}", 2)
    return found[0]


def parse_config_name(wanted: str) -> str:
    """The configuration that is meant; ends the program when there is none."""
    from ringrift.engine.config import Config, EngineError

    try:
        return Config.parse(wanted.lower()).name
    except EngineError as error:
        fail(str(error), 2)


work = App(name="work")

ItemId = Annotated[str, Parameter(help="Work item IDs, such as 9 or '#9'.")]


@work.command(name="list")
def list_work(
    *,
    state: Annotated[
        Literal["pending", "claimed", "completed", "failed", "cancelled"] | None,
        Parameter(help="Only items in this state."),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show what is worked on, what waits, and what ended last."""
    with open_client(target) as client:
        status = client.status()
    items = [item for item in status.work if state in (None, item.state)]
    if as_json:
        print_json(items)
        return
    for item in items:
        print(_line(item))
    counts = ", ".join(f"{count} {name}" for name, count in status.work_counts.items() if count)
    print(f"{counts or 'nothing'} in the queue", file=sys.stderr)


@work.command
def add(
    config: ConfigName,
    /,
    *,
    kind: Annotated[
        Literal["selfplay", "training", "evaluation"], Parameter(help="What to queue.")
    ] = "selfplay",
    games: Annotated[
        int | None, number("Of selfplay: how many games; 64 when not given.", 1, 100_000)
    ] = None,
    against: Annotated[
        str | None,
        Parameter(
            help="Of evaluation: the opponent, a baseline or a network's hash; heuristic-3 when "
            "not given."
        ),
    ] = None,
    model: Annotated[
        str | None, Parameter(help="Of evaluation: a network's hash; the champion when not given.")
    ] = None,
    openings: Annotated[
        int | None,
        number(
            "Of evaluation: how many, each played in all rotations; as many as usual if none.",
            20,
            10_000,
        ),
    ] = None,
    priority: Annotated[
        int | None, number("0 to 1000, higher first; that of its kind when not given.", 0, 1_000)
    ] = None,
    node: Annotated[
        str | None, Parameter(help="Only this node may claim it.", allow_leading_hyphen=True)
    ] = None,
    target: Target = LOCAL_NODE,
) -> None:
    """Queue selfplay, a fit that is not due yet, or a match."""
    name = parse_config_name(config)
    for option, value, of in (
        ("--games", games, "selfplay"),
        ("--against", against, "evaluation"),
        ("--model", model, "evaluation"),
        ("--openings", openings, "evaluation"),
    ):
        if value is not None and kind != of:
            fail(f"{option} is only for --kind {of}, and this is {kind}.", 2)
    match kind:
        case "selfplay":
            asked = actions.AddSelfplay(
                config=name, games=games or 64, priority=priority, node=node
            )
        case "training":
            asked = actions.AddTraining(config=name, priority=priority, node=node)
        case "evaluation":
            asked = actions.AddEvaluation(
                config=name, opponent=_player(against or "heuristic-3"), openings=openings,
                model=None if model is None else parse_hash_prefix(model), priority=priority, node=node,
            )  # fmt: skip
    submit_action(target, asked)


def _player(given: str) -> str:
    """An opponent as the node takes it: the name of a baseline, or digits of a hash."""
    from ringrift.engine.baselines import BASELINES

    return (
        given
        if given in BASELINES
        else parse_hash_prefix(given, "opponent", f", or one of {', '.join(BASELINES)}")
    )


def parse_hash_prefix(given: str, noun: str = "model hash", alternatives: str = "") -> str:
    """Normalize a hexadecimal prefix, or exit with code 2."""
    digits = given.strip().lower()
    if not (4 <= len(digits) <= 64 and set(digits) <= set("0123456789abcdef")):
        fail(f"Invalid {noun} {given!r}: expected 4 to 64 hex digits{alternatives}", 2)
    return digits


@work.command
def cancel(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Cancel pending or running work items."""
    for item in _item_ids(items):
        submit_action(target, actions.CancelWork(item=item))


@work.command
def retry(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Requeue failed or cancelled work items."""
    for item in _item_ids(items):
        submit_action(target, actions.RetryWork(item=item))


def _item_ids(given: tuple[str, ...]) -> list[int]:
    if not given:
        fail("Expected a work item ID, such as 9. An unquoted #9 starts a shell comment", 2)
    for text in given:
        if not re.fullmatch(r"#?0*[1-9][0-9]{0,15}", text.strip()):
            fail(f"Invalid work item ID {text!r}: expected a positive number, such as 9", 2)
    return [int(text.strip().removeprefix("#")) for text in given]


def _line(item: WorkView) -> str:
    said = item.progress
    progress = f"{said.done}/{said.total} {said.unit}" if said is not None else item.error or ""
    where = item.node or (f"for {item.target}" if item.target else "")
    return (
        f"#{item.id:<6} {item.state:<10} {item.kind:<10} {item.config:<13} {where:<20} "
        f"{item.summary}  {progress}"
    ).rstrip()


operator = App(name="operator")
raft = App(name="raft", help="Who decides: list, transfer, add-voter, remove-peer.")
operator.command(raft)
for verb, about in {
    "snapshot": "Keep the whole state in a file: save, inspect, restore.",
    "recover": "Found the cluster anew from the log of this stopped voter.\n\n"
    "For when a majority of the voters is gone for good; this node alone decides at first.",
    "rejoin": "Have a stopped node follow the cluster that was founded anew elsewhere.",
    "authority": "Let this voter sign certificates, by the cluster's root key.",
}.items():
    operator.command(f"ringrift.cli.recovery:{verb}", name=verb, help=about)

MemberName = Annotated[
    str, Parameter(help="Id of a member, or its name if it is the only.", allow_leading_hyphen=True)
]


@raft.command(name="list")
def list_voters(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show the voters, who leads, the term, and how far the log is."""
    with open_client(target) as client:
        status = client.status()
    figures = {
        "term": status.term,
        "leader": status.leader_id,
        "voters": status.voters,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
    }
    if as_json:
        print_json(figures)
        return
    print(f"term {status.term}, leader {status.leader_id or 'unknown'}")
    print(f"decided up to #{status.commit_index}, applied here up to #{status.applied_index}")
    for voter in status.voters:
        print(f"  {voter}{'  leads' if voter == status.leader_id else ''}")


@raft.command
def transfer(to: MemberName | None = None, /, *, target: Target = LOCAL_NODE) -> None:
    """Have another voter lead: the one named, or any that can."""
    submit_action(target, actions.TransferLeadership(to=to))


@raft.command
def add_voter(member: MemberName, /, *, target: Target = LOCAL_NODE) -> None:
    """Make a node voter-eligible; it votes as soon as it is linked with the leader."""
    role(member, "voter", target=target)


@raft.command
def remove_peer(member: MemberName, /, *, yes: Yes = False, target: Target = LOCAL_NODE) -> None:
    """Make a voter a plain node; the others go on without its vote."""
    role(member, "node", yes=yes, target=target)


@operator.command
def role(
    member: MemberName,
    role: Annotated[Role, Parameter(help="The new role.")],
    /,
    *,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Give a member another role."""
    with open_client(target) as client:
        _submit_with_warnings(client, actions.ChangeRole(member=member, role=role), yes=yes)


@operator.command
def revoke(
    member: MemberName,
    /,
    *,
    confirm: Annotated[
        str | None,
        Parameter(
            help="The member's name; a person at a terminal is asked for it.",
            allow_leading_hyphen=True,
        ),
    ] = None,
    target: Target = LOCAL_NODE,
) -> None:
    """Turn a member away for good; its key is never let in again."""
    with open_client(target) as client:
        status = client.status()
        members = [each for each in status.members if member in (each.id, each.name)]
        if len(members) == 1 and members[0].id in status.voters:
            demote = f"ringrift operator role {members[0].id} node"
            print(f"To revoke a voter, first run `{demote}`.", file=sys.stderr)
        name = members[0].name if len(members) == 1 else member
        for warning in members[0].warnings if len(members) == 1 else ():
            print(warning, file=sys.stderr)
        question = f"{name} is turned away for good. Type {name} to go on: "
        refusal = f"type {name}, or give --confirm {name}"
        # Scripts that turn members away are older than the question.
        if confirm is not None or sys.stdin.isatty():
            require_confirmation(confirm, [name, member], question, refusal)
        _decide(client, actions.RevokeMember(member=member))


@operator.command
def timing(
    profile: Annotated[Timing, Parameter(help="How far apart the machines are.")],
    /,
    *,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Choose the timing of the whole cluster; every node starts anew with it."""
    with open_client(target) as client:
        _submit_with_warnings(client, actions.SetTiming(timing=profile), yes=yes)
