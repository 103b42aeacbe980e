"""Propose a promotion, vote on it, and verify the resulting certificate."""

import random
from collections.abc import Iterable, Sequence

from ringrift.train.stats.panel.evidence import collect_evidence
from ringrift.train.stats.panel.plan import plan_stage
from ringrift.train.stats.panel.verdict import assess_evidence
from ringrift.wire.panels import Certificate, Evidence, Stage, Terms, Vote
from ringrift.wire.signing import SigningKey
from ringrift.wire.votes import CertificateError, sign_vote, verify_votes


def propose_promotion(
    terms: Terms, stages: Sequence[Stage], excluded: Iterable[int] = ()
) -> Evidence | None:
    """Return the evidence to vote on, or None if the stages do not justify a promotion.

    Args:
        terms: The panel's terms.
        stages: The stages that the panel has agreed on, including its audit.
        excluded: The positions of the members whose results are discarded.
    """
    evidence = collect_evidence(terms, stages, excluded)
    is_final = plan_stage(evidence, stages, random.Random(0)) is None  # The sample is not used.
    return evidence if is_final and assess_evidence(evidence).decision == "promoted" else None


def vote_on_promotion(proposal: Evidence, stages: Sequence[Stage], key: SigningKey) -> Vote:
    """Sign a vote that approves a proposal only if it follows from the agreed `stages`.

    Raises:
        ValueError: The key does not belong to a member of the panel.
    """
    expected = propose_promotion(proposal.terms, stages, proposal.excluded)
    return sign_vote(proposal, key, approve=proposal == expected)


def verify_certificate(certificate: Certificate) -> None:
    """Check a certificate's signatures, and that its evidence passes the promotion test.

    This does not show that the keys belong to a particular cluster. Compare them with the
    `panel_key` of that cluster's members.

    Raises:
        CertificateError: The certificate is invalid.
    """
    verify_votes(certificate)
    evidence, terms = certificate.evidence, certificate.evidence.terms
    histograms = [totals.histogram for totals in evidence.matches] + [terms.champion_baseline]
    reporters = [(totals.member, totals.opponent) for totals in evidence.matches]
    if (
        any(len(histogram) != terms.seats + 1 for histogram in histograms if histogram)
        or any(member >= len(terms.members) for member, _ in reporters)
        or len(set(reporters)) < len(reporters)
    ):
        raise CertificateError("The evidence does not fit the panel and its game configuration.")
    if not evidence.disputed and not evidence.replayed:
        raise CertificateError("The evidence was not audited.")
    verdict = assess_evidence(evidence)
    if verdict.decision != "promoted":
        raise CertificateError(f"The evidence fails the promotion test: {verdict.summarize()}")
