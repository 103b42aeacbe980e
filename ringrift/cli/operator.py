"""`ringrift operator`: manage voters, roles and timing."""

import sys
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.cli.submit import Yes, submit, submit_action, submit_with_warnings
from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    open_client,
    print_json,
    require_confirmation,
)
from ringrift.wire import actions
from ringrift.wire.join import Role, Timing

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
        submit_with_warnings(client, actions.ChangeRole(member=member, role=role), yes=yes)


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
        submit(client, actions.RevokeMember(member=member))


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
        submit_with_warnings(client, actions.SetTiming(timing=profile), yes=yes)
