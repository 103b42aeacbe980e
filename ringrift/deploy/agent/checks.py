"""Run a release's own checks of its jobs and controllers, beside the running node."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.releases import has_module
from ringrift.deploy.agent.service import parse_env_file
from ringrift.deploy.agent.system import AgentError, read_json, read_text, run

CHECK_TIMEOUT_S = 1800
"""Long enough to compile the kernels on a busy host. The check itself stops a job that hangs."""
SIMULATION_TIMEOUT_S = 600
ANSWERS_MODULE = "ringrift/doctor/answers.py"
SIMULATOR_PACKAGES = ("ringrift/sim/pipeline", "ringrift/node/sim/pipeline")
"""The simulator of the controllers, and its path up to 0.6.0."""
SIMULATED_SEEDS = (1, 5, 12)
"""Fleets with a crashing worker, a lying worker and an operator, with and without panels."""


def check_answers(layout: Layout, release: str) -> str | None:
    """Run a release's known-answer check, with the profile and variables of the service.

    Returns:
        A warning, if the check could not cover everything.

    Raises:
        AgentError: The check failed.
    """
    directory = layout.releases / release
    if not has_module(directory, ANSWERS_MODULE):
        return f"{release} has no known-answer check"
    variables = read_text(layout.env_file)
    env = layout.env if variables is None else parse_env_file(variables)
    profile = read_json(layout.applied).get("profile") or layout.read_last_profile()
    options = ["--json", f"--data={layout.data}", f"--profile={profile}"]
    command = [directory / "bin" / "ringrift", "doctor", "answers", *options]
    description = "The known-answer check"
    output = run(description, command, env=env, timeout_s=CHECK_TIMEOUT_S, exit_codes=(0, 1))
    try:
        (result,) = json.loads(output)
        state = result["state"]
        reason = f"{result['value']}: {result['cause']}".rstrip(": ")
    except (ValueError, KeyError, TypeError):
        raise AgentError(f"{description} printed no result") from None
    if state not in ("ok", "warning", "not applicable"):
        raise AgentError(f"{description} failed: {reason}")
    return reason if state == "warning" else None


def simulate(layout: Layout, release: str) -> None:
    """Run a release's controllers on simulated clusters, which must keep promoting better models.

    A leader may take hours to reach a promotion, so its short trial cannot show that.
    """
    directory = layout.releases / release
    if not any(has_module(directory, path) for path in SIMULATOR_PACKAGES):
        return

    def replay(seed: int) -> None:
        options = ["--tier=pipeline", f"--replay={seed}"]
        command = [directory / "bin" / "ringrift", "sim", *options]
        run("The simulation of its controllers", command, timeout_s=SIMULATION_TIMEOUT_S)

    with ThreadPoolExecutor(len(SIMULATED_SEEDS)) as pool:
        list(pool.map(replay, SIMULATED_SEEDS))  # Reading the results raises the first error.
