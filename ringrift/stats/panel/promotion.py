"""Propose a promotion, vote on it, and verify the resulting certificate."""

import random
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from ringrift.stats.panel.evidence import collect_evidence
from ringrift.stats.panel.minimum_terms import list_weak_terms, raise_to_minimum
from ringrift.stats.panel.plan import plan_stage
from ringrift.stats.panel.verdict import (
    assess_evidence,
    find_next_opponent,
    run_champion_test,
)
from ringrift.stats.promotion import Verdict
from ringrift.stats.sequential import LARGE_GAIN_TEST, SMALL_GAIN_TEST, SequentialTest
from ringrift.wire.panels import MIN_PANEL_SIZE, Certificate, Evidence, Stage, Terms, Vote
from ringrift.wire.signing import SigningKey
from ringrift.wire.votes import CertificateError, sign_vote, verify_votes

ACCEPTED_TESTS: Final = (SMALL_GAIN_TEST, LARGE_GAIN_TEST)
"""Evidence may pass either sequential test, because its terms do not name one."""


def propose_promotion(
    terms: Terms,
    stages: Sequence[Stage],
    excluded: Iterable[int] = (),
    test: SequentialTest = LARGE_GAIN_TEST,
) -> Evidence | None:
    """Return the evidence to vote on, or None if the stages do not justify a promotion.

    Args:
        terms: The panel's terms.
        stages: The stages that the panel has agreed on, including its audit.
        excluded: The positions of the members whose results are discarded.
        test: The test that the stages were planned with, one of `ACCEPTED_TESTS`.
    """
    evidence = collect_evidence(terms, stages, excluded)
    if plan_stage(evidence, stages, random.Random(0), test) is not None:  # The sample is not used.
        return None
    return evidence if assess_evidence(evidence, test).decision == "promoted" else None


def vote_on_promotion(proposal: Evidence, stages: Sequence[Stage], key: SigningKey) -> Vote:
    """Sign a vote that approves a proposal only if it follows from the agreed `stages`.

    Raises:
        ValueError: The key does not belong to a member of the panel.
    """
    approve = any(
        proposal == propose_promotion(proposal.terms, stages, proposal.excluded, test)
        for test in ACCEPTED_TESTS
    )
    return sign_vote(proposal, key, approve=approve)


def verify_certificate(certificate: Certificate) -> None:
    """Check a certificate's signatures, and that its evidence passes the promotion test.

    The evidence must pass under the certificate's own terms and under the minimum terms. This does
    not show that the keys belong to a particular cluster; `verify_promotion` does.

    Raises:
        CertificateError: The certificate is invalid.
    """
    verify_votes(certificate)
    evidence, terms = certificate.evidence, certificate.evidence.terms
    if len(terms.members) < MIN_PANEL_SIZE:
        raise CertificateError(
            f"The panel has {len(terms.members)} members; expected at least {MIN_PANEL_SIZE}."
        )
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
    if (failure := _find_failure(evidence)) is not None:
        raise CertificateError(f"The evidence fails the promotion test: {failure}")
    if (failure := _find_failure(replace(evidence, terms=raise_to_minimum(terms)))) is not None:
        raise CertificateError(
            f"Its terms are weaker than the minimum: {', '.join(list_weak_terms(terms))}. Under "
            f"the minimum terms, the evidence fails the promotion test: {failure}"
        )


def assess_certificate(certificate: Certificate) -> Verdict:
    """Return a certificate's checks under the test that its evidence passes."""
    return assess_evidence(certificate.evidence, _choose_test(certificate.evidence))


def _choose_test(evidence: Evidence) -> SequentialTest:
    """Return the first test that accepts the candidate, or else the one that is quicker to fail."""
    accepting = (
        it for it in ACCEPTED_TESTS if run_champion_test(evidence, it).verdict == "accepted"
    )
    return next(accepting, LARGE_GAIN_TEST)


def _find_failure(evidence: Evidence) -> str | None:
    """Return why the evidence does not justify a promotion, or None if it does."""
    test = _choose_test(evidence)
    # The verdict alone does not always require the heuristic match, but every panel plays it.
    if (opponent := find_next_opponent(evidence, test)) is not None:
        name = "the champion" if opponent == evidence.terms.champion else opponent
        return f"too few games against {name}."
    verdict = assess_evidence(evidence, test)
    return None if verdict.decision == "promoted" else verdict.summarize()
