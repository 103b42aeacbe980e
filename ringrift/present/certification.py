"""Describe a model's evaluation panel and certificate, for the dashboard and the CLI."""

from typing import Final, Literal

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.wire.panels import Certificate
from ringrift.wire.views import ModelView, PanelMemberView, PanelPhase, PanelView

PHASES: Final[dict[PanelPhase, str]] = {
    "waiting": "waiting for its next stage",
    "match": "playing",
    "audit": "replaying a sample",
    "investigation": "replaying an outlier's games",
    "vote": "voting",
    "finished": "finished",
}


def classify_promotion(model: ModelView) -> Literal["certified", "uncertified"] | None:
    """Return whether a panel certified a model's promotion, or None if it was never champion."""
    if model.certified:
        return "certified"
    return "uncertified" if model.status == "champion" or model.was_champion else None


def describe_basis(model: ModelView) -> str:
    """Return whether a promotion is certified and how many nodes a verdict rests on, if known."""
    verdict = model.verdict
    nodes = (
        "" if verdict is None or not verdict.nodes else f"rests on {plural(verdict.nodes, 'node')}"
    )
    if (certificate := model.certificate) is not None:
        return f"certified by {describe_approvals(certificate)}; {nodes}"
    if (archived := model.archived) is not None and archived.approvals:
        return f"certified by {_format_approvals(archived.approvals, archived.members)}; {nodes}"
    if classify_promotion(model) is None:
        return nodes
    if verdict is None or verdict.decision != "promoted" or not (verdict.checks or archived):
        return "uncertified; promoted without an evaluation"
    return "; ".join(filter(None, ("uncertified", nodes)))


def describe_approvals(certificate: Certificate) -> str:
    """Return a count such as `3 of 4 panel members`."""
    approvals = len({vote.member for vote in certificate.votes if vote.approve})
    return _format_approvals(approvals, len(certificate.evidence.terms.members))


def _format_approvals(approvals: int, members: int) -> str:
    return f"{approvals} of {members} panel members"


def describe_panel(panel: PanelView) -> str:
    """Summarize a panel's progress and the test that it uses."""
    test = (
        "robust test (results were missing or not reproduced)" if panel.disputed else "pooled test"
    )
    quorum = f"quorum {panel.quorum} of {len(panel.members)}"
    return f"{PHASES[panel.phase]} · {quorum} · {panel.replayed:,} games replayed · {test}"


def format_member_score(member: PanelMemberView) -> str:
    return f"{member.wins / member.games:.1%}" if member.games else text.UNKNOWN


def format_member_status(member: PanelMemberView) -> str:
    if member.excluded:
        return "results discarded"
    return {True: "approved", False: "objected", None: ""}[member.vote]
