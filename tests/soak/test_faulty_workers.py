"""A cluster with default settings keeps promoting while its workers fail, lie and leave.

Run it with `make soak`. CONTRIBUTING.md describes the drill and its options.
"""

import math
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.soak.drill_cluster import FAULTS, VOTERS, CommandError, DrillCluster
from tests.support.soak.drill_observer import OBSERVED_VOTER, Observer

MIN_PROMOTIONS = 3
POLL_INTERVAL_S = 60.0
MAX_CONSECUTIVE_FAILED_POLLS = 3
"""One request can time out on a machine that runs seven nodes. Damaged state fails every time."""


class Drill:
    """Runs the schedule, and collects the reasons for which the drill fails."""

    def __init__(self, cluster: DrillCluster, config: pytest.Config) -> None:
        self._cluster = cluster
        self._observer = Observer(cluster)
        self._min_s = 60 * config.getoption("--min-minutes")
        self._max_s = 60 * config.getoption("--max-minutes")
        self._replace_s = 60 * config.getoption("--replace-minutes")
        self._started_at = time.monotonic()
        self._replacements = Counter[str]()
        self._failed_polls = 0
        self._promoted_after_s: float | None = None
        self._named_after_s: float | None = None
        self._restore_result = "not tested"
        self.failures: list[str] = []

    @property
    def _elapsed_s(self) -> float:
        return time.monotonic() - self._started_at

    def run(self) -> None:
        self._cluster.found()
        self._log(f"started {', '.join(self._cluster.sites)}")
        pids = self._read_pids()
        self._run_schedule()
        self._check_goals()
        self._check_survivors(pids)
        self._check_restore()

    def format_summary(self) -> str:
        observer = self._observer
        rows = {
            "duration": format_time(self._elapsed_s),
            "games, models": f"{observer.games:,}, {observer.models}",
            "promotions": observer.format_promotions(),
            f"{MIN_PROMOTIONS} promotions after": format_time(self._promoted_after_s),
            "both workers named after": format_time(self._named_after_s),
            "polls that named both": f"{observer.polls_naming_both} of {len(observer.named)}",
            "polls that failed": self._failed_polls,
            "healthy workers blamed": ", ".join(sorted(observer.blamed)) or "none",
            "workers replaced": format_counts(self._replacements),
            "backup": self._restore_result,
            "logs": self._cluster.directory,
        }
        for name in FAULTS:
            faults = self._cluster.list_injected_faults(name)
            rows[f"faults in {name}"] = format_counts(Counter(f.split(".")[0] for f in faults))
        return "\n".join(f"{label:<26}{value}" for label, value in rows.items())

    def _run_schedule(self) -> None:
        next_poll_s = POLL_INTERVAL_S
        next_replacement_s = self._replace_s
        failed_in_a_row = 0
        while True:
            time.sleep(max(0, min(next_poll_s, next_replacement_s) - self._elapsed_s))
            if next_replacement_s < next_poll_s:
                self._replace_worker()
                next_replacement_s += self._replace_s
                continue
            failed_in_a_row = 0 if self._poll() else failed_in_a_row + 1
            if failed_in_a_row == MAX_CONSECUTIVE_FAILED_POLLS:
                self.failures.append(f"{failed_in_a_row} polls failed in a row")
                return
            has_passed = None not in (self._promoted_after_s, self._named_after_s)
            if self._elapsed_s >= (self._min_s if has_passed else self._max_s):
                return
            minutes = math.floor(self._elapsed_s / POLL_INTERVAL_S) + 1
            next_poll_s = min(minutes * POLL_INTERVAL_S, self._max_s)

    def _replace_worker(self) -> None:
        kill = self._replacements.total() % 2 == 1
        old, new = self._cluster.replace_worker(kill=kill)
        action = "killed" if kill else "stopped"
        self._replacements[action] += 1
        self._log(f"{action} {old}, started {new}")

    def _poll(self) -> bool:
        """Print a progress line, and return whether the voter responded."""
        try:
            self._observer.poll()
        except CommandError as error:
            self._failed_polls += 1
            self._log(str(error))
            return False
        if self._promoted_after_s is None and len(self._observer.promotions) >= MIN_PROMOTIONS:
            self._promoted_after_s = self._elapsed_s
        if self._named_after_s is None and self._observer.polls_naming_both:
            self._named_after_s = self._elapsed_s
        self._log(self._observer.format_progress())
        return True

    def _check_goals(self) -> None:
        if self._promoted_after_s is None:
            promotions = len(self._observer.promotions)
            self.failures.append(f"expected {MIN_PROMOTIONS} promotions, got {promotions}")
        if self._named_after_s is None:
            named = ", ".join(sorted(set().union(*self._observer.named))) or "neither"
            self.failures.append(f"no poll named both faulty workers; the polls named {named}")
        for name in FAULTS:
            if not self._cluster.list_injected_faults(name):
                self.failures.append(f"{name} never ran a job with its fault")

    def _read_pids(self) -> dict[str, int]:
        sites = self._cluster.sites
        return {name: sites[name].until(lambda _: True).pid for name in (*VOTERS, *FAULTS)}

    def _check_survivors(self, pids: dict[str, int]) -> None:
        # A sentinel restarts a crashed node within seconds, so only the PID reveals the crash.
        for name, pid in self._read_pids().items():
            if pid != pids[name]:
                self.failures.append(f"{name} restarted; see its log")
        status = self._cluster.sites[OBSERVED_VOTER].until(lambda _: True)
        members = {member.id for member in status.members if not (member.left or member.revoked)}
        for name in FAULTS:
            if self._cluster.node_ids[name] not in members:
                self.failures.append(f"{name} is no longer a member")

    def _check_restore(self) -> None:
        self._restore_result = "failed"
        try:
            champion = self._cluster.back_up()
            self._cluster.kill_all()
            restored = self._cluster.restore()
        except CommandError as error:
            self.failures.append(str(error))
            return
        if restored != champion:
            self.failures.append(f"expected champion {champion} after the restore, got {restored}")
        elif champion is None:
            self._restore_result = "restored, without a champion"
        else:
            self._restore_result = f"restored, with the same champion ({champion[:8]})"

    def _log(self, text: str) -> None:
        print(f"{format_time(self._elapsed_s):>6}  {text}", flush=True)


def format_time(seconds: float | None) -> str:
    return "never" if seconds is None else f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in counts.items()) or "none"


def test_cluster_keeps_promoting_while_workers_fail_lie_and_leave(pytestconfig):
    # Unlike `tmp_path`, this directory is kept, and its path is short enough for Unix sockets.
    directory = Path(tempfile.mkdtemp(prefix="rr-soak-"))
    with ExitStack() as stack:
        cluster = DrillCluster(directory, stack)
        print(f"\nData and logs: {directory}")
        print(
            f"Dashboard:     ringrift tui --data {cluster.sites[OBSERVED_VOTER].data}", flush=True
        )
        drill = Drill(cluster, pytestconfig)
        try:
            drill.run()
        finally:
            print(f"\n{drill.format_summary()}", flush=True)
    assert not drill.failures, "\n".join(drill.failures)
