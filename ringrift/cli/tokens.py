"""`ringrift token`: create, list and revoke join tokens.

ringrift token create --role voter
ringrift token create --reusable --ephemeral --lifetime 7d  # for rented workers
ringrift token list
ringrift token revoke 5c1e07ab
"""

import datetime as dt
import hashlib
from typing import Annotated

from cyclopts import App, Parameter
from msgspec import UNSET

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, flag, parse_duration, parse_hash_prefix
from ringrift.cli.shared.output import print_json
from ringrift.cli.shared.submit import submit_action
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.ops.action_checks import require_possible
from ringrift.wire.actions import CreateToken, RevokeToken
from ringrift.wire.join import Role, read_token

app = App(name="token", help="Create, list and revoke join tokens.")


@app.command
def create(
    *,
    role: Annotated[
        Role, Parameter(help="Role of the new member. Workers have the role node.")
    ] = "node",
    lifetime: Annotated[
        str, Parameter(help="Time until the token expires, such as 30m or 7d (at most 30d).")
    ] = "1h",
    reusable: Annotated[bool, flag("Admit any number of workers until the token expires.")] = False,
    ephemeral: Annotated[
        bool | None,
        Parameter(
            help="Workers leave the cluster when they stop or stay unreachable. This is the "
            "default for reusable tokens."
        ),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Create a join token and print it. By default it can be used once."""
    seconds = parse_duration(lifetime, "--lifetime", minimum="1s", maximum="30d")
    if (reusable or ephemeral) and role != "node":
        raise UserError(
            f"--reusable and --ephemeral require --role node. Create one token for each {role}"
        )
    request = CreateToken(
        role=role,
        lifetime_s=seconds,
        reusable=reusable or UNSET,
        ephemeral=(reusable if ephemeral is None else ephemeral) or UNSET,
    )
    with open_client(target) as client:
        require_possible(client, request)
        reply = client.act(request)
    if as_json:
        print_json(reply)
    else:
        print(reply.token)


@app.command(name="list")
def list_tokens(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """List unexpired join tokens. Their secrets are not stored and cannot be shown."""
    with open_client(target) as client:
        tokens = client.tokens()
    if as_json:
        print_json(tokens)
        return
    if not tokens:
        print("No unexpired tokens.")
        return
    row = "{:<12}  {:<8}  {:<10}  {:<9}  {:>4}  {}".format
    print(row("ID", "ROLE", "TYPE", "EPHEMERAL", "USES", "EXPIRES"))
    for token in tokens:
        kind = "reusable" if token.reusable else "single-use"
        ephemeral = "yes" if token.ephemeral else "no"
        expires = f"{dt.datetime.fromtimestamp(token.expires_at).astimezone():%Y-%m-%d %H:%M %Z}"
        print(row(token.id, token.role, kind, ephemeral, token.uses, expires))


@app.command
def revoke(
    token: Annotated[str, Parameter(help="ID from `ringrift token list`, or the token itself.")],
    /,
    *,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Revoke a join token. Members that already joined are not affected."""
    if "." in token:
        token = hashlib.sha256(read_token(token).secret).hexdigest()
    request = RevokeToken(token=parse_hash_prefix(token, "token ID"))
    submit_action(target, request, as_json=as_json)
