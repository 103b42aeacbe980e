"""`ringrift operator`: manage voters, roles and timing.

ringrift operator raft list
ringrift operator raft transfer gpu-1
ringrift operator raft add-voter gpu-2
ringrift operator raft remove-peer gpu-2
ringrift operator role gpu-2 node
ringrift operator release gpu-9
ringrift operator revoke gpu-9
ringrift operator timing wan
"""

import sys
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, Yes
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.submit import (
    expand_display_name,
    submit,
)
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.wire import actions
from ringrift.wire.impact import find_revocation_obstacle
from ringrift.wire.join import Role, Timing

operator = App(name="operator", help="Manage voters, roles, timing and disaster recovery.")
raft = App(name="raft", help="List or change the Raft voters and leader.")
operator.command(raft)
for command in ("snapshot", "recover", "rejoin", "authority"):
    operator.command(f"ringrift.cli.recovery:{command}", name=command)

MemberName = Annotated[
    str, Parameter(help="Member ID, or name if it is unique.", allow_leading_hyphen=True)
]


@raft.command(name="list")
def list_voters(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show the voters, leader, term, commit index and applied index."""
    with open_client(target) as client:
        status = client.status()
    summary = {
        "term": status.term,
        "leader": status.leader_id,
        "voters": status.voters,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
    }
    if as_json:
        print_json(summary)
        return
    print(f"term {status.term}, leader {status.leader_id or 'unknown'}")
    print(f"commit index {status.commit_index}, applied index {status.applied_index}")
    for voter in status.voters:
        print(f"  {voter}{'  leader' if voter == status.leader_id else ''}")


@raft.command
def transfer(
    to: MemberName | None = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Force an election: transfer leadership to the given voter, or to any eligible voter."""
    with open_client(target) as client:
        request = actions.TransferLeadership(to=to and expand_display_name(client.status(), to))
        if submit(client, request, as_json=as_json).unfinished:
            raise UserError("Check the leader with `ringrift operator raft list`", exit_code=1)


@raft.command
def add_voter(
    member: MemberName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Promote a node to voter. It starts voting once it is connected to the leader."""
    role(member, "voter", target=target, as_json=as_json)


@raft.command
def remove_peer(
    member: MemberName, /, *, yes: Yes = False, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Demote a voter to a non-voter. It remains a member of the cluster."""
    role(member, "node", yes=yes, target=target, as_json=as_json)


@operator.command
def role(
    member: MemberName,
    role: Annotated[Role, Parameter(help="The new role.")],
    /,
    *,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Change a member's role."""
    with open_client(target) as client:
        request = actions.ChangeRole(member=expand_display_name(client.status(), member), role=role)
        submit(client, request, yes=yes, as_json=as_json)


@operator.command
def revoke(
    member: MemberName,
    /,
    *,
    confirm: Annotated[
        str | None,
        Parameter(
            help="The member's name, as confirmation. Prompts on a terminal if omitted.",
            allow_leading_hyphen=True,
        ),
    ] = None,
    force: Annotated[
        bool, Parameter(help="Revoke a running node even if it has the only copy of a file.")
    ] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Permanently revoke a member. Its key will be rejected."""
    with open_client(target) as client:
        status = client.status()
        given = member
        member = expand_display_name(status, member)
        if not force and (obstacle := find_revocation_obstacle(status, member)):
            raise UserError(f"{obstacle} Nothing was changed", exit_code=1)
        members = [each for each in status.members if member in (each.id, each.name)]
        if len(members) == 1 and members[0].id in status.voters:
            demote = f"ringrift operator role {members[0].id} node"
            print(f"To revoke a voter, first run `{demote}`.", file=sys.stderr)
        name = members[0].name if len(members) == 1 else member
        for warning in members[0].warnings if len(members) == 1 else ():
            print(warning, file=sys.stderr)
        # Do not prompt without a terminal: existing scripts do not pass --confirm.
        if confirm is None and sys.stdin.isatty():
            confirm = Console().ask(f"This permanently revokes {name}. Type {name} to continue: ")
        if confirm is not None and confirm.strip() not in (name, member, given):
            raise UserError(f"Nothing was changed: type {name}, or pass --confirm {name}")
        submit(client, actions.RevokeMember(member=member), yes=True, as_json=as_json)


@operator.command
def release(member: MemberName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Release a node from quarantine, so that it gets work again."""
    with open_client(target) as client:
        request = actions.ReleaseNode(node=expand_display_name(client.status(), member))
        submit(client, request, as_json=as_json)


@operator.command
def timing(
    profile: Annotated[
        Timing, Parameter(help="Network latency class, which determines all timeouts.")
    ],
    /,
    *,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Change the cluster's timing profile. Every node restarts to apply it."""
    with open_client(target) as client:
        submit(client, actions.SetTiming(timing=profile), yes=yes, as_json=as_json)
