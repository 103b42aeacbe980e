"""`ringrift models verify`: check the promotion certificate in an exported model, offline.

ringrift models verify champion.safetensors --root root.pem --members members.json
"""

import datetime as dt
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import print_json
from ringrift.present.table import format_fields, format_table

if TYPE_CHECKING:
    from ringrift.registry.verification import Verification
    from ringrift.wire.endorsements import Endorsement
    from ringrift.wire.panels import Certificate

GUARANTEES = {
    "root": "the cluster chose this panel and its terms",
    "members": "weaker; the signers belong to the cluster, but may have chosen the panel and its "
    "terms themselves",
}


def verify(
    file: Annotated[Path, Parameter(help="A file written by `ringrift models export`.")],
    /,
    *,
    root: Annotated[
        Path | None,
        Parameter(
            help="The root certificate of a cluster that you trust: a member's data directory, "
            "its `tls/root.pem`, or a file that holds a join token. A voter of that cluster must "
            "have endorsed the certificate. Default: this machine's cluster, unless --members is "
            "given."
        ),
    ] = None,
    members: Annotated[
        Path | None,
        Parameter(
            help="The output of `ringrift members --json` from a cluster that you trust. Votes of "
            "revoked and quarantined members do not count, and without --root neither do those of "
            "unlisted keys."
        ),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Check an exported model's promotion certificate, without contacting a node.

    Exits with code 1 if the model is uncertified, or its certificate is invalid or not from a
    cluster that you trust.
    """
    from ringrift.ops.verification import NotCertifiedError, verify_model

    try:
        certificate, endorsement, verification = verify_model(file, root, members)
    except NotCertifiedError as error:
        if as_json:
            print_json({"ok": False, "sha256": error.sha256, "error": str(error)})
        raise
    if as_json:
        print_json(
            {
                "ok": True,
                "sha256": certificate.evidence.terms.candidate,
                "keys_checked": verification.guarantee != "signatures",
                "revocations_checked": members is not None,
                **msgspec.to_builtins(verification),
                "certificate": certificate,
                "endorsement": endorsement,
            }
        )
    else:
        print(*_format_result(certificate, endorsement, verification, members), sep="\n")


def _format_result(
    certificate: Certificate,
    endorsement: Endorsement | None,
    verification: Verification,
    members: Path | None,
) -> list[str]:
    from ringrift.present.certification import describe_approvals
    from ringrift.stats.panel.promotion import assess_certificate
    from ringrift.wire.text import printable

    terms = certificate.evidence.terms
    fields = [
        ("Model", terms.candidate),
        ("Configuration", terms.config),
        ("Replaced", terms.champion or "no champion, so it only had to beat a baseline"),
        ("Certificate", f"valid, signed by {describe_approvals(certificate)}"),
        ("Evidence", assess_certificate(certificate).summarize()),
        ("Endorsement", _describe_endorsement(endorsement, verification)),
        ("Guarantee", GUARANTEES[verification.guarantee]),
        ("Revocations", _describe_revocations(verification, members)),
    ]
    if verification.weak_terms:
        weak = ", ".join(verification.weak_terms)
        fields.append(("Weak terms", f"{weak}; the games also pass under the minimum terms"))
    rows = [
        (
            printable(it.node),
            "" if it.seat is None else str(it.seat),
            it.role,
            terms.members[it.seat].key[:16] if it.role == "member" and it.seat is not None else "",
            ("yes" if it.approved else "no") if it.role == "member" else "",
            it.status,
        )
        for it in verification.participants
    ]
    header = ("NODE", "SEAT", "ROLE", "KEY", "APPROVED", "STATUS")
    printed = [(name, printable(value)) for name, value in fields]
    return [*format_fields(printed), "", *format_table(header, rows)]


def _describe_endorsement(endorsement: Endorsement | None, verification: Verification) -> str:
    if endorsement is None:
        return "none, so it cannot be checked against a cluster root"
    if verification.guarantee != "root":
        return "not checked; use --root to show that it comes from your cluster"
    signed_at = dt.datetime.fromtimestamp(endorsement.signed_at, dt.UTC)
    return (
        f"valid, by {endorsement.voter} on {signed_at:%Y-%m-%d} under root {endorsement.root[:16]}"
    )


def _describe_revocations(verification: Verification, members: Path | None) -> str:
    if members is None:
        return "not checked; use --members"
    if not verification.distrusted:
        return f"none in {members}"
    nodes = ", ".join(f"{it.node} is {it.status}" for it in verification.distrusted)
    return f"{nodes}; enough other members approved"
