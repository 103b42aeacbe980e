"""Panel verdicts, audits and certificates, with simulated games and liars."""

from contextlib import suppress

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ringrift.consensus import (
    Certificate,
    CertificateError,
    Task,
    TaskResult,
    collect_evidence,
    decode_reports,
    encode_report,
    propose_promotion,
    verify_certificate,
    vote_on_promotion,
)
from ringrift.stats.panel.audits import find_owner
from ringrift.stats.panel.verdict import assess_evidence, pool_match
from ringrift.stats.sequential import LARGE_GAIN_TEST, SMALL_GAIN_TEST
from ringrift.wire.hashgraph import MAX_PAYLOAD_BYTES
from ringrift.wire.votes import sign_vote
from tests.support.node.hashgraph.panel_trials import CHAMPION, KEYS, Attack, Trial, make_terms

TERMS = make_terms(4)
STAGES = Trial(1, TERMS, 200, test=LARGE_GAIN_TEST).run().stages
EVIDENCE = propose_promotion(TERMS, STAGES)


def certify(evidence, signers=(0, 1, 2), *, approve=True) -> Certificate:
    votes = tuple(sign_vote(evidence, KEYS[member], approve=approve) for member in signers)
    return Certificate(evidence=evidence, votes=votes)


CERTIFICATE = certify(EVIDENCE)


@pytest.mark.extended
@pytest.mark.parametrize("mixed", [False, True])
@pytest.mark.parametrize(("size", "liars"), [(4, 1), (7, 2)])
@pytest.mark.parametrize(
    "attack",
    [
        Attack(True, 0.25),
        Attack(True, 1.0, frames=True),
        Attack(False, 0.5),
        Attack(False, 1.0, frames=True),
    ],
    ids=str,
)
@pytest.mark.parametrize("served", [False, True])
def test_liars_neither_force_nor_block_a_promotion(attack, size, liars, mixed, served) -> None:
    elo = (-35 if served else 0) if attack.helps else 100
    terms = make_terms(size, served=served)
    trials = [
        Trial(seed, terms, elo, liars, attack, mixed=mixed, test=LARGE_GAIN_TEST)
        for seed in range(10)
    ]
    results = [trial.run() for trial in trials]
    assert sum(result.promoted == attack.helps for result in results) <= 1
    assert all(it.accused <= trial.liars for trial, it in zip(trials, results, strict=True))
    if attack.flip_rate == 1:
        assert sum(bool(result.accused) for result in results) >= 7


@pytest.mark.extended
@pytest.mark.parametrize("mixed", [False, True])
def test_liar_cannot_pass_an_equal_candidate_off_as_a_small_gain(mixed: bool) -> None:
    for seed in range(2):
        assert not Trial(seed, TERMS, 0, 1, Attack(True, 0.2), mixed=mixed).run().promoted


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p", "square8_4p"])
@pytest.mark.parametrize("mixed", [False, True])
@pytest.mark.parametrize("served", [False, True])
def test_honest_panel_promotes_only_the_stronger_candidate(config, mixed, served) -> None:
    for seed in range(4):
        strong, weak = (
            Trial(seed, make_terms(4, config, served=served), elo, mixed=mixed).run()
            for elo in (150, -100)
        )
        assert strong.promoted and not weak.promoted
        assert strong.evidence.disputed == mixed
        assert not strong.accused and not weak.accused


def test_undisputed_panel_plays_no_more_than_the_full_length() -> None:
    trials = (Trial(seed, make_terms(5, served=True), 20).run() for seed in range(4))
    scores = (pool_match(trial.evidence, CHAMPION) for trial in trials)
    assert max(score.openings for score in scores) == 160


def test_small_lead_is_certified_only_under_the_terms_of_a_served_test() -> None:
    def lead_narrowly(terms):
        matches = tuple(
            replace(it, histogram=(8, 21, 11), distinct_openings=40, distinct_games=80)
            if it.opponent == CHAMPION
            else it
            for it in EVIDENCE.matches
        )
        return certify(replace(EVIDENCE, terms=terms, matches=matches))

    verify_certificate(lead_narrowly(make_terms(4, served=True)))
    with pytest.raises(CertificateError, match="too few games"):
        verify_certificate(lead_narrowly(TERMS))


def test_members_play_distinct_games_and_never_audit_their_own() -> None:
    tasks = [(stage.kind, task) for stage in STAGES for task in stage.tasks]
    played = [
        (task.opponent, game)
        for kind, task in tasks
        if kind == "match"
        for game in task.list_games(TERMS)
    ]
    assert len(played) == len(set(played))
    replays = [(task.member, game) for _, task in tasks for game in task.replay]
    assert replays and all(find_owner(TERMS, game) != member for member, game in replays)


@pytest.mark.extended
def test_audit_of_a_long_test_keeps_its_rate_and_fits_into_the_reports() -> None:
    terms = replace(TERMS, error=1e-9)
    *matches, audit = Trial(0, terms, 20, test=SMALL_GAIN_TEST).run().stages
    wins = sum(result.wins.count("1") for stage in matches for result in stage.results)
    assert wins > 4_000
    assert sum(len(task.replay) for task in audit.tasks) >= 0.24 * wins
    for member in range(4):
        outcomes = zip(audit.tasks, audit.results, strict=True)
        report = encode_report([result for task, result in outcomes if task.member == member])
        assert len(report) <= MAX_PAYLOAD_BYTES


def test_withheld_result_disputes_the_evidence() -> None:
    first = replace(STAGES[0], results=(None, *STAGES[0].results[1:]))
    assert not EVIDENCE.disputed
    assert collect_evidence(TERMS, [first, *STAGES[1:]]).disputed


def test_one_member_cannot_invalidate_a_match_by_reporting_duplicates() -> None:
    matches = [
        replace(it, distinct_games=0, distinct_openings=0) if it.member == 0 else it
        for it in EVIDENCE.matches
    ]
    assert assess_evidence(replace(EVIDENCE, matches=tuple(matches))).decision == "promoted"


def test_members_approve_only_audited_evidence_that_follows_from_the_stages() -> None:
    assert vote_on_promotion(EVIDENCE, STAGES, KEYS[0]).approve
    assert propose_promotion(TERMS, STAGES[:-1]) is None
    assert not vote_on_promotion(EVIDENCE, STAGES[:-1], KEYS[0]).approve
    assert not vote_on_promotion(
        replace(EVIDENCE, matches=EVIDENCE.matches[1:]), STAGES, KEYS[0]
    ).approve


def test_certificate_survives_json() -> None:
    verify_certificate(msgspec.json.decode(msgspec.json.encode(CERTIFICATE), type=Certificate))


INVALID_CERTIFICATES = {
    "too few votes": certify(EVIDENCE, (0, 1)),
    "repeated vote": certify(EVIDENCE, (0, 1, 1)),
    "objections": certify(EVIDENCE, approve=False),
    "flipped objections": replace(
        CERTIFICATE,
        votes=tuple(replace(it, approve=True) for it in certify(EVIDENCE, approve=False).votes),
    ),
    "excluded voter": certify(replace(EVIDENCE, excluded=(0,))),
    "other model": replace(
        CERTIFICATE, evidence=replace(EVIDENCE, terms=replace(TERMS, candidate="e" * 64))
    ),
    "repeated key": certify(
        replace(EVIDENCE, terms=replace(TERMS, members=(*TERMS.members[:3], TERMS.members[0])))
    ),
    "weak candidate": certify(Trial(1, TERMS, -100).run().evidence),
    "no audit": certify(replace(EVIDENCE, replayed=0)),
    "repeated results": certify(replace(EVIDENCE, matches=EVIDENCE.matches * 2)),
    "wrong seats": certify(replace(EVIDENCE, terms=replace(TERMS, config="hex8_3p"))),
}


@pytest.mark.parametrize("name", INVALID_CERTIFICATES)
def test_invalid_certificate_is_rejected(name: str) -> None:
    with pytest.raises(CertificateError):
        verify_certificate(INVALID_CERTIFICATES[name])


ENCODED = msgspec.json.encode(CERTIFICATE)


@pytest.mark.extended
@given(
    st.integers(0, len(ENCODED)), st.integers(0, 4), st.text('0123456789abef-.,:[]{}"', max_size=4)
)
def test_no_altered_certificate_is_accepted(at: int, removed: int, inserted: str) -> None:
    with suppress(msgspec.DecodeError, CertificateError):
        parsed = msgspec.json.decode(
            ENCODED[:at] + inserted.encode() + ENCODED[at + removed :], type=Certificate
        )
        verify_certificate(parsed)
        assert parsed.evidence == EVIDENCE


COUNTS = st.sampled_from([0, 1, 20, 1_000_000])


@pytest.mark.extended
@given(
    st.lists(
        st.tuples(st.integers(0, 5), st.lists(COUNTS, min_size=3, max_size=4), COUNTS), max_size=8
    ),
    st.booleans(),
)
def test_signed_nonsense_raises_only_certificate_errors(rows, disputed: bool) -> None:
    matches = tuple(
        replace(
            EVIDENCE.matches[-at],
            member=member,
            histogram=tuple(histogram),
            distinct_games=distinct,
        )
        for at, (member, histogram, distinct) in enumerate(rows)
    )
    with suppress(CertificateError):
        verify_certificate(certify(replace(EVIDENCE, matches=matches, disputed=disputed)))


TASKS = (Task(0, CHAMPION, openings=1), Task(1, CHAMPION, openings=1))
RESULT = TaskResult("10", 1, 2)


@pytest.mark.extended
@given(st.binary(max_size=40) | st.just(encode_report([TaskResult("1", 1, 1), RESULT])))
def test_invalid_report_affects_only_its_own_tasks(report: bytes) -> None:
    assert decode_reports(TERMS, TASKS, {0: report, 1: encode_report([RESULT])}) == (None, RESULT)
