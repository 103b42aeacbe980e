"""The modules to mutate, and the tests that may kill their mutants."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
OUTPUT: Final = ROOT / "build" / "mutation"

MODULES: Final = (
    # Access control, enrollment and renewal
    "deploy/enrollment.py",
    "node/net/access.py",
    "node/net/credentials.py",
    "node/net/join_queue.py",
    "node/net/joining.py",
    "node/net/leaving.py",
    "node/net/pairing.py",
    "node/net/reissue.py",
    "node/net/signers.py",
    "wire/certificates.py",
    # State transitions
    "node/state/apply_*.py",
    "node/state/reports.py",
    "node/state/sessions.py",
    "node/state/state.py",
    "node/state/tokens.py",
    # Promotion and titles
    "node/api/cpu_title.py",
    "node/net/endorsements.py",
    "node/pipeline/evaluation/candidates.py",
    "node/pipeline/evaluation/challenges.py",
    "node/pipeline/models/cpu_champions.py",
    "node/pipeline/models/titles.py",
    "node/state/titles.py",
    "wire/votes.py",
    # Rollouts and leases
    "deploy/agent/lease.py",
    "deploy/agent/switch.py",
    "deploy/canary.py",
    "deploy/finalize.py",
    "deploy/host_rollout.py",
    "deploy/node_health.py",
    "deploy/rollout.py",
    "deploy/rollout_plan.py",
    "node/pipeline/cluster/expiry.py",
    "wire/rolling.py",
    # Backup and prune
    "node/data/backup/contents.py",
    "node/data/backup/policy.py",
    "node/data/backup/prune.py",
    "node/data/backup/repository.py",
    "node/data/backup/scrub.py",
    "node/data/backup/writer.py",
    # Deletion
    "deploy/agent/erase.py",
    "deploy/agent/ownership.py",
    "deploy/teardown.py",
    "deploy/teardown_plan.py",
    "node/data/placement.py",
    "node/state/files.py",
)

TESTS: Final = (
    "cli/test_fleet_commands.py",
    "cli/test_joining.py",
    "cli/test_model_verify*.py",
    "deploy",
    "node/api",
    "node/data",
    "node/lifecycle",
    "node/net",
    "node/pipeline/cluster",
    "node/pipeline/evaluation",
    "node/pipeline/models",
    "node/pipeline/test_*.py",
    "node/services",
    "node/state",
    "node/test_events.py",
    "ops/test_restart_all.py",
    "released/behavior",
    "released/test_damaged.py",
    "released/test_released.py",
    "released/test_stored_strings.py",
    "wire",
)


def list_modules() -> list[str]:
    """Return the paths of the modules to mutate, relative to the repository."""
    return _expand("ringrift", MODULES)


def list_tests() -> list[str]:
    """Return the paths of the test files and directories, relative to the repository."""
    return _expand("tests", TESTS)


def _expand(directory: str, patterns: tuple[str, ...]) -> list[str]:
    paths: list[Path] = []
    for pattern in patterns:
        matches = sorted((ROOT / directory).glob(pattern))
        if not matches:
            raise FileNotFoundError(f"Nothing matches {directory}/{pattern}. Update {__file__}.")
        paths += matches
    return [str(path.relative_to(ROOT)) for path in paths]
