"""`ringrift models verify`: check the promotion certificate in an exported model, offline."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.table import format_fields, format_table
from ringrift.cli.target import AsJson, fail, print_json

if TYPE_CHECKING:
    from ringrift.wire.panels import Certificate

MAX_MEMBER_LIST_BYTES = 8 << 20


def verify(
    file: Annotated[Path, Parameter(help="A file written by `ringrift models export`.")],
    /,
    *,
    members: Annotated[
        Path | None,
        Parameter(
            help="The output of `ringrift members --json` from a cluster that you trust. Every "
            "panel member's key must be listed in it."
        ),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Check an exported model's promotion certificate, without contacting a node.

    Exits with code 1 if the model is uncertified or its certificate is invalid.
    """
    from ringrift.train.base.header import HeaderError
    from ringrift.train.base.model_export import inspect_model_file
    from ringrift.train.stats.panel.promotion import verify_certificate
    from ringrift.wire.votes import CertificateError

    trusted = None if members is None else _read_member_keys(members)
    try:
        model = inspect_model_file(file)
    except OSError as error:
        fail(f"Cannot read {file}: {error.strerror or error}", 2)
    except HeaderError as error:
        fail(f"{file} is not a valid ringrift model ({error})", 2)
    certificate = None if model.export is None else model.export.certificate
    if certificate is None:
        fail(
            f"{file} is uncertified. Only exports of models that a panel promoted are certified", 1
        )
    terms = certificate.evidence.terms
    try:
        verify_certificate(certificate)
        if (terms.candidate, terms.config) != (model.sha256, model.config):
            raise CertificateError(f"It certifies another model, {terms.candidate[:12]}.")
        for member in terms.members:
            if trusted is not None and trusted.get(member.node) != member.key:
                raise CertificateError(f"{members} does not list the key of {member.node}.")
    except CertificateError as error:
        fail(f"The certificate in {file} is invalid. {error}", 1)
    if as_json:
        print_json(
            {
                "sha256": model.sha256,
                "keys_checked": trusted is not None,
                "certificate": certificate,
            }
        )
    else:
        print(*_format_certificate(certificate, members), sep="\n")


def _read_member_keys(path: Path) -> dict[str, str | None]:
    from ringrift.bounded import open_bounded
    from ringrift.wire.decoding import json_decoder
    from ringrift.wire.views import MemberView

    try:
        with open_bounded(path, MAX_MEMBER_LIST_BYTES) as file:
            listed = json_decoder(list[MemberView]).decode(file.read())
    except OSError as error:
        fail(f"Cannot read {path}: {error.strerror or error}", 2)
    except (ValueError, RecursionError) as error:
        fail(
            f"Invalid --members file {path}: expected `ringrift members --json` output ({error})", 2
        )
    return {member.id: member.panel_key for member in listed}


def _format_certificate(certificate: "Certificate", members: Path | None) -> list[str]:
    from ringrift.train.stats.panel.verdict import assess_evidence
    from ringrift.tui.certification import describe_approvals
    from ringrift.wire.text import printable

    terms = certificate.evidence.terms
    unchecked = "not checked; use --members to show that they belong to your cluster"
    fields = [
        ("Model", terms.candidate),
        ("Configuration", terms.config),
        ("Replaced", terms.champion or "no champion"),
        ("Certificate", f"valid, signed by {describe_approvals(certificate)}"),
        ("Evidence", assess_evidence(certificate.evidence).summarize()),
        ("Keys", unchecked if members is None else f"all listed in {members}"),
    ]
    approvers = {vote.member for vote in certificate.votes if vote.approve}
    rows = [
        (printable(member.node), member.key[:16], "yes" if at in approvers else "no")
        for at, member in enumerate(terms.members)
    ]
    return [*format_fields(fields), "", *format_table(("MEMBER", "KEY", "APPROVED"), rows)]
