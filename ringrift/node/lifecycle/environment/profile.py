"""Detect that the profile of a running node was edited, broken or deleted."""

from collections.abc import Mapping
from functools import partial

from ringrift.base.clock import Clock, ThreadRunner
from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.node.runtime.loops import LoopReporter
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SECTIONS, Settings, SettingsError
from ringrift.wire.problems import kinds

POLL_INTERVAL_S = 5.0


class ProfileMonitor:
    """Compare the settings in use with the settings that a restart would load."""

    def __init__(
        self, profile: str, in_use: Settings, env: Mapping[str, str], clock: Clock
    ) -> None:
        self._profile, self._in_use, self._env = profile, in_use, env
        self._clock, self._thread = clock, ThreadRunner(1)

    async def run(self, reporter: LoopReporter) -> None:
        """Check the profile until cancelled."""
        reporter.ready("unchanged")
        while True:
            if (fault := await self.check()) is None:
                reporter.report(reason="unchanged")
            else:
                reporter.report(problem=fault.problem)
            await self._clock.sleep(POLL_INTERVAL_S)

    async def check(self) -> EnvironmentFault | None:
        """Load the profile and describe any error or difference."""
        try:
            loaded = await self._thread(partial(load_settings, self._profile, self._env))
        except SettingsError as error:
            return EnvironmentFault(kinds.PROFILE_INVALID, str(error))
        changed = [
            f"{section}.{field}"
            for section, kind in SECTIONS.items()
            for field in kind.__struct_fields__
            if getattr(getattr(loaded, section), field)
            != getattr(getattr(self._in_use, section), field)
        ]
        if not changed:
            return None
        cause = f"{self._profile} has new values for {', '.join(changed)}"
        return EnvironmentFault(kinds.PROFILE_CHANGED, cause)
