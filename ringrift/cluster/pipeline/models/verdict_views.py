"""Describe a model's verdict, certificate and endorsement for the HTTP API."""

from msgspec.structs import replace

from ringrift.cluster.state.models import Verdict
from ringrift.wire.decoding import convert
from ringrift.wire.views import ArchivedVerdictView, CheckView, ModelView, VerdictView


def add_verdict(view: ModelView, verdict: Verdict | None) -> ModelView:
    """Return a copy of a model's view with the fields that follow from its verdict."""
    if verdict is None:
        return view
    checks = convert(verdict.checks, tuple[CheckView, ...], from_attributes=True)
    certificate = verdict.certificate
    archived = verdict.archived
    return replace(
        view,
        verdict=VerdictView(
            verdict.decision, verdict.against, checks, str(verdict.reason), verdict.nodes or None
        ),
        certificate=certificate,
        certified=certificate is not None or bool(archived and archived.approvals),
        endorsement=verdict.endorsement or None,
        archived=(
            ArchivedVerdictView(archived.file, archived.members, archived.approvals)
            if archived
            else None
        ),
    )
