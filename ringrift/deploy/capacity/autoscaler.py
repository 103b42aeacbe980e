"""Run one round of the autoscaler: observe, plan, save the ledger and act."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Final, Literal

from msgspec.structs import replace

from ringrift.client import ClientError
from ringrift.deploy.capacity import policy
from ringrift.deploy.capacity.backend import Backend, BackendError, RejectedError, WorkerSpec
from ringrift.deploy.capacity.cluster import Cluster
from ringrift.deploy.capacity.ledger import Launch, Ledger
from ringrift.deploy.capacity.ledger_file import LedgerError
from ringrift.deploy.capacity.policy import ClusterSnapshot, Hold, Plan
from ringrift.deploy.capacity.pool import Pool

MAX_LAUNCHES_PER_ROUND: Final = 20
IDLE_EXIT_MARGIN_S: Final = 300
"""Workers exit this long after the autoscaler should have stopped them for being idle."""
LEADERLESS_EXIT_S: Final = 1_800


@dataclass(frozen=True, slots=True)
class Action:
    """A request that was sent or, in a dry run, would be sent.

    Attributes:
        name: The launch's name, or None for a launch in a dry run.
        reason: Why the worker is drained or stopped.
        duration_s: The time limit of a launch.
        error: Why the request failed, or None if it succeeded.
    """

    kind: Literal["launch", "drain", "stop"]
    name: str | None
    reason: str | None = None
    duration_s: int | None = None
    error: str | None = None


@dataclass(slots=True)
class Round:
    """The outcome of one round. Nothing is done in a round in which the backend's list fails."""

    ledger: Ledger
    actions: list[Action] = field(default_factory=list[Action])
    hold: Hold | None = None
    cluster_error: str | None = None
    backend_error: str | None = None


class Autoscaler:
    """Applies the policy to one pool. It keeps no state outside the ledger.

    Args:
        pool: The pool's settings.
        backend: The system that runs the workers.
        cluster: The cluster that they join.
        clock: Returns the time in Unix seconds.
        random: The source of launch names.
    """

    def __init__(
        self,
        pool: Pool,
        backend: Backend,
        cluster: Cluster,
        clock: Callable[[], float],
        random: Random,
    ) -> None:
        self._pool, self._backend, self._cluster = pool, backend, cluster
        self._clock, self._random = clock, random

    def preview(self, ledger: Ledger) -> Round:
        """Return what `apply` would do, and check that the backend would accept a launch."""
        result = Round(ledger)
        if (plan := self._plan(result)) is None:
            return result
        result.actions += [Action("drain", each.name, each.reason) for each in plan.drain]
        result.actions += [Action("stop", each.name, each.reason) for each in plan.stop]
        if plan.durations_s:
            error = None
            try:
                self._backend.validate(self._build_spec(ledger, plan.durations_s[0]))
            except BackendError as failure:
                error = str(failure)
            for duration_s in plan.durations_s:
                result.actions.append(Action("launch", None, duration_s=duration_s, error=error))
        return result

    def apply(self, ledger: Ledger, save: Callable[[Ledger], None]) -> Round:
        """Run one round. It is safe to interrupt at any point and resume from the saved ledger.

        Raises:
            LedgerError: The ledger cannot be saved, or its launches belong to another backend.
        """
        result = Round(ledger)
        if (plan := self._plan(result)) is None:
            return result
        save(result.ledger)
        for launch in plan.closed:
            if launch.node is None:
                self._revoke_token(launch)
        for launch in plan.drain:
            result.actions.append(self._drain(launch))
        for launch in plan.stop:
            result.actions.append(self._stop(result, launch))
        for duration_s in plan.durations_s[:MAX_LAUNCHES_PER_ROUND]:
            result.actions.append(self._launch(result, duration_s, save))
            if result.actions[-1].error is not None:
                break
        if result.actions:
            save(result.ledger)
        return result

    def _plan(self, result: Round) -> Plan | None:
        ledger, address = result.ledger, self._backend.address
        if ledger.launches and ledger.backend != address:
            raise LedgerError(
                f"The pool {ledger.pool} still has workers on {ledger.backend}. "
                f"Scale it to 0 there before you move it to {address}"
            )
        try:
            names = [launch.name for launch in ledger.launches]
            instances = self._backend.list(f"{ledger.pool}-", names)
        except BackendError as error:
            result.backend_error = str(error)
            return None
        # Read the cluster last, so that the decision to stop a node rests on the freshest view.
        cluster = self._observe_cluster(result)
        plan = policy.plan_round(
            self._pool,
            replace(ledger, backend=address, cluster=cluster.id if cluster else ledger.cluster),
            instances,
            cluster,
            overhead_s=self._backend.overhead_s,
            now=self._clock(),
        )
        result.ledger, result.hold = plan.ledger, plan.hold
        return plan

    def _observe_cluster(self, result: Round) -> ClusterSnapshot | None:
        try:
            cluster = self._cluster.observe()
        except ClientError as error:
            result.cluster_error = str(error)
            return None
        if result.ledger.launches and result.ledger.cluster not in (None, cluster.id):
            result.cluster_error = (
                f"The workers belong to the cluster {result.ledger.cluster}, not to {cluster.id}. "
                "Select that cluster with --data or --url."
            )
            return None
        return cluster

    def _drain(self, launch: Launch) -> Action:
        assert launch.node is not None
        try:
            self._cluster.drain(launch.node)
        except ClientError as error:
            return Action("drain", launch.name, launch.reason, error=str(error))
        return Action("drain", launch.name, launch.reason)

    def _stop(self, result: Round, launch: Launch) -> Action:
        try:
            self._backend.stop(launch.name)
        except BackendError as error:
            return Action("stop", launch.name, launch.reason, error=str(error))
        result.ledger = result.ledger.with_launch(replace(launch, stopped_at=self._clock()))
        return Action("stop", launch.name, launch.reason)

    def _launch(self, result: Round, duration_s: int, save: Callable[[Ledger], None]) -> Action:
        spec = self._build_spec(result.ledger, duration_s)
        try:
            self._backend.validate(spec)
            self._record_and_launch(result, spec, save)
        except (BackendError, ClientError) as error:
            result.ledger = policy.record_failure(result.ledger, str(error), self._clock())
            result.hold = "backoff"
            return Action("launch", spec.name, duration_s=duration_s, error=str(error))
        return Action("launch", spec.name, duration_s=duration_s)

    def _record_and_launch(
        self, result: Round, spec: WorkerSpec, save: Callable[[Ledger], None]
    ) -> None:
        """Reserve the launch's cost, and keep it reserved unless the launch certainly failed."""
        token = self._cluster.create_token()
        now, previous = self._clock(), result.ledger
        launch = Launch(
            name=spec.name,
            launched_at=now,
            duration_s=spec.duration_s,
            overhead_s=self._backend.overhead_s,
            price=spec.max_price,
            token_id=token.id,
            since=now,
        )
        result.ledger = previous.with_launch(launch)
        save(result.ledger)
        try:
            self._backend.launch(spec, token.text)
        except RejectedError:
            result.ledger = previous
            self._revoke_token(launch)
            raise

    def _revoke_token(self, launch: Launch) -> None:
        if launch.token_id is not None:
            # The token may have been used already. In any case it expires.
            with suppress(ClientError):
                self._cluster.revoke_token(launch.token_id)

    def _build_spec(self, ledger: Ledger, duration_s: int) -> WorkerSpec:
        pool, taken = self._pool, {launch.name for launch in ledger.launches}
        while (name := ledger.build_name(self._random.getrandbits(24))) in taken:
            pass
        env = {
            "RINGRIFT_WORKER_EXIT_WHEN_IDLE_S": str(pool.idle_timeout_s + IDLE_EXIT_MARGIN_S),
            "RINGRIFT_WORKER_EXIT_WITHOUT_LEADER_S": str(LEADERLESS_EXIT_S),
            **pool.env,
            "RINGRIFT_NODE_NAME": name,
            "RINGRIFT_NODE_INSTANCE_ID": name,
        }
        max_price = None if pool.budget is None else pool.budget.max_price
        return WorkerSpec(name, duration_s, max_price, pool.profile, pool.setup, env)
