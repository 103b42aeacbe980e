"""Report conflicts in the settings that a running node uses."""

from collections.abc import Callable

from ringrift.base.clock import Clock
from ringrift.cluster.pipeline.shared import SHARED_SECTIONS
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.settings.conflicts import Conflict, find_conflicts
from ringrift.settings.schema import Settings
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep

CHECK_INTERVAL_S = 2.0


def build_settings_check_loop(
    effective: Callable[[], Settings], leads: Callable[[], bool], clock: Clock
) -> Loop:
    """Build the loop that reports conflicting settings. Only the leader checks shared settings."""

    async def run(reporter: LoopReporter) -> None:
        while True:
            conflicts = [
                candidate
                for candidate in find_conflicts(effective())
                if leads() or not _is_shared(candidate)
            ]
            if conflicts:
                reason = "; ".join(conflict.message for conflict in conflicts)
                problem = kinds.SETTINGS_CONFLICT.build(reason, fix=map(_suggest_fix, conflicts))
                reporter.report(problem=problem)
            else:
                reporter.report(reason="no conflicts")
            await clock.sleep(CHECK_INTERVAL_S)

    return Loop("settings-check", "settings check", run, CHECK_INTERVAL_S)


def _is_shared(conflict: Conflict) -> bool:
    return conflict.setting.partition(".")[0] in SHARED_SECTIONS


def _suggest_fix(conflict: Conflict) -> FixStep:
    assignment = f"{conflict.setting}={conflict.value}"
    if _is_shared(conflict):
        return FixStep(text="Change the setting", command=("config", "set", assignment), voter=True)
    return FixStep(text=f"Set {assignment} in the profile, then restart", command=("restart",))
