"""The driver of every rolling restart: it restarts one step at a time without losing the quorum."""

from collections.abc import Callable
from typing import Final

from ringrift.base.errors import UserError
from ringrift.deploy.fleet import POLL_INTERVAL_S, FleetError, Runtime
from ringrift.deploy.rollout_plan import Observation, Pace, Restart, Transfer, Wait, plan_step

RECOVERY_TIMEOUT_S: Final = 45.0
"""The time to wait for supervisors to restart crashed nodes and restore the quorum.

Without a leader, all stopped nodes are changed together, so that is the last resort.
"""


def roll(
    pending: list[str],
    observe: Callable[[], Observation],
    restart: Callable[[Restart, Observation], None],
    transfer: Callable[[str, str], None] | None,
    runtime: Runtime,
    timeout_s: float,
    pace: Callable[[], Pace],
) -> None:
    """Restart each target when it is safe: non-voters, then followers, then the leader.

    Args:
        pending: The targets, such as hosts or node IDs. Each is removed when its restart begins or
            it is no longer observed, so after a failure the untouched targets remain.
        observe: Returns the current state of the cluster.
        restart: Restarts a step's targets and waits until they are ready. It raises to stop.
        transfer: Asks the leader's target to transfer leadership to a node ID, or raises
            `UserError`. If it is None, the leader transfers leadership while it shuts down.
        runtime: The clock, and the receiver of the reasons for waiting.
        timeout_s: The time to wait for each step to become safe.
        pace: Returns which non-voters may restart concurrently.

    Raises:
        FleetError: A step did not become safe in time.
    """
    deadline = runtime.now() + timeout_s
    reported = None
    recovery_deadline = None
    while pending:
        observation = observe()
        pending[:] = [target for target in pending if target in observation.node_ids]
        if not pending:
            return
        step = plan_step(observation, pending, pace())
        if observation.status is not None:
            recovery_deadline = None
        elif failed := sorted(set(pending).intersection(observation.failed)):
            if recovery_deadline is None:
                recovery_deadline = min(deadline, runtime.now() + RECOVERY_TIMEOUT_S)
            if runtime.now() < recovery_deadline:
                step = Wait(f"{observation.problem} Failed services: {', '.join(failed)}.")
        if isinstance(step, Transfer):
            step = Restart((step.target,)) if transfer is None else _request(transfer, step)
        if isinstance(step, Restart):
            pending[:] = [target for target in pending if target not in step.targets]
            restart(step, observation)
            deadline = runtime.now() + timeout_s
            reported = None
            continue
        if runtime.now() >= deadline:
            raise FleetError(f"Stopped to protect the quorum. {step.reason}")
        if step.reason != reported:
            runtime.log(f"Waiting: {step.reason}")
        reported = step.reason
        runtime.sleep(POLL_INTERVAL_S)


def _request(transfer: Callable[[str, str], None], step: Transfer) -> Wait:
    try:
        transfer(step.target, step.successor)
    except UserError as error:
        return Wait(f"{step.target} could not transfer leadership: {error}")
    return Wait(f"{step.target} is transferring leadership to {step.successor}.")
