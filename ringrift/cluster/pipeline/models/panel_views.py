"""Describe a model's evaluation panel for the HTTP API."""

from collections.abc import Mapping, Sequence

from ringrift.cluster.state.models import Model, Verdict
from ringrift.cluster.state.panels import Panel
from ringrift.stats.panel.evidence import collect_evidence
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.scores import Score
from ringrift.wire.panels import Evidence, Vote, compute_quorum
from ringrift.wire.views import PanelMemberView, PanelPhase, PanelView


def build_panel_view(
    model: Model, panel: Panel | None, names: Mapping[str, str]
) -> PanelView | None:
    """Describe a model's open `panel`, or else the panel behind its verdict, if there is one."""
    if panel is not None:
        evidence = collect_evidence(panel.terms, panel.stages, panel.excluded)
        idle: PanelPhase = "waiting" if panel.proposal is None else "vote"
        phase = idle if panel.current is None else panel.current.kind
        return _describe(evidence, panel.votes, phase, names)
    return build_verdict_panel_view(model.verdict, names)


def build_verdict_panel_view(verdict: Verdict | None, names: Mapping[str, str]) -> PanelView | None:
    """Describe the panel behind a verdict, unless it had none or its evidence is archived."""
    if verdict is None or not verdict.evidence:
        return None
    return _describe(verdict.evidence, verdict.votes or (), "finished", names)


def _describe(
    evidence: Evidence, votes: Sequence[Vote], phase: PanelPhase, names: Mapping[str, str]
) -> PanelView:
    terms = evidence.terms
    approvals = {vote.member: vote.approve for vote in votes}
    opponent = terms.champion or HEURISTIC
    scores = {it.member: Score(it.histogram) for it in evidence.matches if it.opponent == opponent}
    members = tuple(
        PanelMemberView(
            node=member.node,
            name=names.get(member.node, member.node),
            games=scores[at].games if at in scores else 0,
            wins=scores[at].wins if at in scores else 0,
            excluded=at in evidence.excluded,
            vote=approvals.get(at),
        )
        for at, member in enumerate(terms.members)
    )
    return PanelView(
        phase, members, compute_quorum(len(members)), evidence.replayed, evidence.disputed
    )
