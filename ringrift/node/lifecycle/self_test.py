"""Test whether this installation can run a node.

    python -m ringrift.node.lifecycle.self_test PROFILE STATE_FORMAT

A running node calls this module of the *next* release before it restarts, so its name, arguments
and result must stay stable: exit code 0, or the reason in the last line of standard error.
"""

import os
import pkgutil
import sys
from importlib import import_module

from ringrift.cluster.state import formats
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError

JOB_MODULES = (
    "job",
    "forkserver",
    "runner.precompile",
    "games.selfplay",
    "games.evaluation",
    "training.trainer",
    "training.multi_gpu",
    "inference.evaluator",
)


def main(profile: str, state_format: int) -> str | None:
    """Return why a node could not start, or None. A failed import raises its own exception."""
    if state_format > formats.NEWEST:
        return str(formats.FormatError(state_format))
    try:
        settings = load_settings(profile, os.environ)
    except SettingsError as error:
        return str(error)
    pkgutil.resolve_name("ringrift.node.__main__:main")
    if settings.worker.kinds and not settings.worker.command:
        for name in JOB_MODULES:
            import_module(f"ringrift.train.{name}")
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2])))
