"""`ringrift admit`: list, approve or deny the machines that ask to join.

ringrift admit
ringrift admit 4821-9034-7716 --role voter
ringrift admit 4821-9034-7716 --deny
"""

from typing import Annotated, Literal

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, flag
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.submit import submit
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.present.nodes import describe_join_request
from ringrift.wire.actions import ApproveJoin, DenyJoin
from ringrift.wire.impact import describe_replaced_members
from ringrift.wire.pairing import parse_code


def admit(
    code: Annotated[
        str | None, Parameter(help="The code that `ringrift join` shows on the new machine.")
    ] = None,
    /,
    *,
    role: Annotated[
        Literal["node", "voter"] | None,
        Parameter(help="Role of the new member. Default: node, which is a worker."),
    ] = None,
    deny: Annotated[bool, flag("Deny the request instead.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Admit a machine that runs `ringrift join`, or list the requests.

    Copy the code from the new machine, not from the list, because any machine on the network can
    send a request under any name.
    """
    if code is None and (deny or role):
        raise UserError("Specify the code that `ringrift join` shows on the new machine")
    if deny and role:
        raise UserError("Specify either --role or --deny, not both")
    code = None if code is None else parse_code(code)
    with open_client(target) as client:
        status = client.status()
        requests = status.join_requests or ()
        if code is not None:
            action = DenyJoin(code) if deny else ApproveJoin(code, role or "node")
            submit(client, action, as_json=as_json)
        elif as_json:
            print_json(requests)
        else:
            lines = [f"{each.code}  {describe_join_request(each)}" for each in requests]
            print("\n".join(lines) or "No join requests. Run `ringrift join` on the new machine.")
            for request in requests:
                for message in describe_replaced_members(status, request):
                    warn(message)
