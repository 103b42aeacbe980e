"""The invariants that every log entry must preserve."""

from typing import Final

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.results import Applied, Queued, Refused
from ringrift.cluster.state.work import RATING_PREFIX, EvaluationOutcome, EvaluationWork
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.wire.events import CandidateReopened, ModelPublished, ShardRegistered
from ringrift.wire.votes import CertificateError, verify_votes

CLEARLY_WEAKER_ELO: Final = 150.0
"""A deficit at which passing the promotion test by chance is far rarer than one in a million."""
EQUAL_ELO: Final = 10.0


class SafetyChecker:
    """Observes the log, and raises `Violation` at the entry that breaks a rule."""

    def __init__(self, cluster: Cluster, fleet: Fleet, jobs: Jobs) -> None:
        self._cluster = cluster
        self._fleet = fleet
        self._jobs = jobs
        self._frozen: dict[str, dict[str, EvaluationOutcome]] = {}
        self._unwitnessed_ms = 0
        cluster.log.observers.append(self._check_entry)

    def step(self) -> None:
        """Record when no honest evaluator is present, because a liar must then be trusted."""
        workers = self._fleet.list_workers()
        if not any(it.is_honest and not it.is_blocked("evaluation") for it in workers):
            self._unwitnessed_ms = self._cluster.log.now_ms

    def _check_entry(self, node: str, command: c.Command, applied: Applied) -> None:
        if isinstance(applied.result, Refused):
            return
        self._count_events(applied)
        for event in applied.events:
            if isinstance(event, CandidateReopened):
                self._frozen.pop(event.model, None)
        state = self._cluster.state
        match command:
            case c.Promote() | c.Reject():
                self._check_verdict(command)
                self._check_frozen(state.models.rows[command.model])
            case c.CompleteWork(item=item):
                work = state.work.rows[item].payload
                if isinstance(work, EvaluationWork) and work.candidate in state.models.rows:
                    self._check_frozen(state.models.rows[work.candidate])
            case c.CancelWork(item=item):
                self._check_proposer(node, command, item)
            case c.AddWork() | c.RetryWork() if isinstance(applied.result, Queued):
                self._check_proposer(node, command, applied.result.item)
            case _:
                pass

    def _count_events(self, applied: Applied) -> None:
        cluster = self._cluster
        for event in applied.events:
            if isinstance(event, ShardRegistered):
                cluster.counts.events["games"] += event.games
            elif isinstance(event, ModelPublished):
                cluster.counts.events["models"] += 1
                elo = self._jobs.get_elo(event.model) - self._jobs.get_champion_elo(event.config)
                text = f"{event.model[:8]} is generation {event.generation}, {elo:+.0f} Elo"
                cluster.trace.add_event("model", text)

    def _check_verdict(self, command: c.Promote | c.Reject) -> None:
        cluster = self._cluster
        counts = cluster.counts.events
        verdict = command.verdict
        is_promoted = isinstance(command, c.Promote)
        if is_promoted:
            counts["promotions"] += 1
            counts["certified"] += verdict.certificate is not None
            self._check_certificate(command)
        model = cluster.state.models.rows[command.model]
        has_liar = self._fleet.faulty is not None and not self._fleet.faulty.is_honest
        if verdict.against is None or (has_liar and self._unwitnessed_ms >= model.at_ms):
            return
        elo = self._jobs.get_elo(command.model) - self._jobs.get_elo(verdict.against)
        if -EQUAL_ELO <= elo <= 0 and verdict.against in model.matches:
            counts["equal_tested"] += 1
            counts["equal_promoted"] += is_promoted
        if is_promoted and elo <= -CLEARLY_WEAKER_ELO:
            text = f"model {command.model[:8]} was promoted, but is {-elo:.0f} Elo weaker."
            raise cluster.log.build_violation("weaker models are not promoted", text)

    def _check_certificate(self, command: c.Promote | c.Reject) -> None:
        log = self._cluster.log
        if self._cluster.plan.consensus != "required":
            return
        text = f"model {command.model[:8]} was promoted without a valid certificate."
        violation = log.build_violation("required promotions are certified", text)
        certificate = command.verdict.certificate
        if certificate is None or certificate.evidence.terms.candidate != command.model:
            raise violation
        try:
            verify_votes(certificate)
        except CertificateError as error:
            raise violation from error

    def check_all_frozen(self) -> None:
        """Check every model, in case a command other than a report changed its matches."""
        for model in self._cluster.state.models.rows.values():
            self._check_frozen(model)

    def _check_frozen(self, model: Model) -> None:
        log = self._cluster.log
        if model.verdict is None:
            return
        matches = {
            key: match for key, match in model.matches.items() if not key.startswith(RATING_PREFIX)
        }
        if self._frozen.setdefault(model.sha256, matches) != matches:
            text = f"the promotion matches of model {model.sha256[:8]} changed after its verdict."
            raise log.build_violation("verdicts freeze their matches", text)

    def _check_proposer(self, node: str, command: c.Command, item: int) -> None:
        log = self._cluster.log
        work = log.state.work.rows[item].payload
        if log.state.members.rows[node].role == "voter":
            return
        if isinstance(work, EvaluationWork) and not work.rating and node != log.leader:
            kind = "panel task" if work.task else "promotion match"
            text = f"a non-voter applied {type(command).__name__} to {kind} {item}."
            raise log.build_violation("only voters control promotion work", text, node)
