"""`ringrift models verify`: check the promotion certificate in an exported model, offline."""

import datetime as dt
import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.text import read_text
from ringrift.cli.shared.target import AsJson, fail, print_json
from ringrift.present.table import format_fields, format_table

if TYPE_CHECKING:
    from ringrift.registry.verification import Verification
    from ringrift.wire.endorsements import Endorsement
    from ringrift.wire.panels import Certificate
    from ringrift.wire.views import MemberView

MAX_MEMBER_LIST_BYTES = 8 << 20
MAX_ROOT_BYTES = 64 << 10
GUARANTEES = {
    "root": "the cluster chose this panel and its terms",
    "members": "weaker; the signers belong to the cluster, but may have chosen the panel and its "
    "terms themselves",
    "signatures": "weakest; the keys may belong to anyone",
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
            "have endorsed the certificate."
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

    Exits with code 1 if the model is uncertified or its certificate is invalid.
    """
    import msgspec

    from ringrift.registry.verification import verify_promotion
    from ringrift.train.base.header import HeaderError
    from ringrift.train.base.model_export import inspect_model_file
    from ringrift.wire.votes import CertificateError

    trusted_root = None if root is None else _read_root(root)
    listed = None if members is None else _read_members(members)
    try:
        model = inspect_model_file(file)
    except OSError as error:
        fail(f"Cannot read {file}: {error.strerror or error}", 2)
    except HeaderError as error:
        fail(f"{file} is not a valid ringrift model ({error})", 2)
    if model.export is None or model.export.certificate is None:
        fail(
            f"{file} is uncertified. Only exports of models that a panel promoted are certified", 1
        )
    certificate = model.export.certificate
    endorsement = model.export.endorsement
    terms = certificate.evidence.terms
    try:
        if (terms.candidate, terms.config) != (model.sha256, model.config):
            raise CertificateError(f"It certifies another model, {terms.candidate[:12]}.")
        verification = verify_promotion(
            certificate, endorsement=endorsement, root=trusted_root, members=listed
        )
    except CertificateError as error:
        fail(f"The certificate in {file} is not accepted. {error}", 1)
    if as_json:
        print_json(
            {
                "sha256": model.sha256,
                "keys_checked": verification.guarantee != "signatures",
                "revocations_checked": listed is not None,
                **msgspec.to_builtins(verification),
                "certificate": certificate,
                "endorsement": endorsement,
            }
        )
    else:
        print(*_format_result(certificate, endorsement, verification, members), sep="\n")


def _read_root(path: Path) -> bytes:
    """Return the PEM root certificate in a data directory, PEM file or token file, or exit."""
    from ringrift.node.net import certificates
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.wire.join import PREFIX, read_token

    exists = os.access(path, os.F_OK)  # Tolerates invalid names.
    if not exists and str(path).lower().startswith(PREFIX):
        fail("--root takes a file. Save the join token in one, because it contains a secret", 2)
    if exists and path.is_dir():
        path = NodePaths(path).tls / "root.pem"
    try:
        text = read_text(path, MAX_ROOT_BYTES)
        pem = (text if "-----BEGIN" in text else read_token(text).root).encode(errors="replace")
        certificates.read_root(pem)
    except OSError as error:
        fail(f"Cannot read the root certificate {path}: {error.strerror or error}", 2)
    except ValueError:
        fail(
            f"Invalid --root {path}: expected a cluster member's data directory, its "
            "tls/root.pem, or a file that holds a whole join token",
            2,
        )
    return pem


def _read_members(path: Path) -> "list[MemberView]":
    from ringrift.base.bounded import open_bounded
    from ringrift.wire.decoding import json_decoder
    from ringrift.wire.views import MemberView

    try:
        with open_bounded(path, MAX_MEMBER_LIST_BYTES) as file:
            return json_decoder(list[MemberView]).decode(file.read())
    except OSError as error:
        fail(f"Cannot read {path}: {error.strerror or error}", 2)
    except (ValueError, RecursionError) as error:
        fail(
            f"Invalid --members file {path}: expected `ringrift members --json` output ({error})", 2
        )


def _format_result(
    certificate: "Certificate",
    endorsement: "Endorsement | None",
    verification: "Verification",
    members: Path | None,
) -> list[str]:
    from ringrift.present.certification import describe_approvals
    from ringrift.train.stats.panel.promotion import assess_certificate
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


def _describe_endorsement(endorsement: "Endorsement | None", verification: "Verification") -> str:
    if endorsement is None:
        return "none, so it cannot be checked against a cluster root"
    if verification.guarantee != "root":
        return "not checked; use --root to show that it comes from your cluster"
    signed_at = dt.datetime.fromtimestamp(endorsement.signed_at, dt.UTC)
    return (
        f"valid, by {endorsement.voter} on {signed_at:%Y-%m-%d} under root {endorsement.root[:16]}"
    )


def _describe_revocations(verification: "Verification", members: Path | None) -> str:
    if members is None:
        return "not checked; use --members"
    if not verification.distrusted:
        return f"none in {members}"
    nodes = ", ".join(f"{it.node} is {it.status}" for it in verification.distrusted)
    return f"{nodes}; enough other members approved"
