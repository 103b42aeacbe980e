"""`ringrift learn`: run the whole training pipeline on one machine, in one terminal.

ringrift learn --config hex8_2p --minutes 60
"""

import os
import signal
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.output import warn
from ringrift.cli.shared.paths import require_utf8
from ringrift.settings.location.locate import locate_run

if TYPE_CHECKING:
    from ringrift.learn.events import Event
    from ringrift.learn.run import LearningRun

STATUS_INTERVAL_S = 10.0


def learn(
    *,
    config: Annotated[str, Parameter(help="Game configuration, such as hex8_2p.")],
    out: Annotated[
        Path | None,
        Parameter(
            help="Run directory. Default: ringrift/learn/CONFIG in $XDG_DATA_HOME or "
            "~/.local/share.",
            validator=require_utf8,
        ),
    ] = None,
    minutes: Annotated[
        float | None,
        Parameter(help="Total time limit, including time before a resume. Default: no limit."),
    ] = None,
    once: Annotated[bool, Parameter(help="Stop after one training job.")] = False,
    seed: Annotated[int, Parameter(help="Random seed. Fixed once the run has started.")] = 0,
    learning_rate: Annotated[
        float | None, Parameter(help="Learning rate. Use 0 for a control run that does not learn.")
    ] = None,
    warm_start: Annotated[
        Literal["heuristic", "heuristic-2", "heuristic-3"] | None,
        Parameter(
            help="Start by training on games played by this baseline. heuristic means "
            "heuristic-3, which is slow on large boards."
        ),
    ] = None,
    cores: Annotated[
        int | None, Parameter(help="Number of CPU cores to use. Default: all available.")
    ] = None,
    json: Annotated[bool, Parameter(help="Print each event as a line of JSON.")] = False,
) -> None:
    """Train one game configuration on this machine.

    Runs its own standalone node. Starts from random weights, or resumes the run in --out. Ctrl-C
    stops it and saves unfinished games for the next run.
    """
    import trio

    from ringrift.base.clock import EventLoopClock, WorkingClock
    from ringrift.base.limits import detect_usable_cores
    from ringrift.learn.journal import Journal
    from ringrift.learn.run import LearnError, LearningRun
    from ringrift.learn.start import build_run_settings, create_or_resume_run

    if minutes is not None and not 0 < minutes < 1e6:
        raise UserError(f"--minutes must be above 0 and below 1,000,000, got {minutes:g}.")
    count = detect_usable_cores() if cores is None else cores
    if count < 1:
        raise UserError(f"--cores must be at least 1, got {count}.")
    config = config.lower()
    directory = locate_run(config, out, warn)
    try:
        baseline = "heuristic-3" if warm_start == "heuristic" else warm_start or ""
        settings = build_run_settings(config, seed, learning_rate, baseline)
        journal = Journal(directory / "journal", time.sleep)
        progress = create_or_resume_run(journal, settings, explicit_rate=learning_rate is not None)
    except OSError as error:
        raise UserError(
            f"Cannot write to {directory} ({error.strerror}); choose another --out."
        ) from error
    limit_s = None if minutes is None else 60 * minutes
    learning = LearningRun(
        directory, journal, progress, count, WorkingClock(), limit_s, lambda event: None, once
    )
    display = _RunDisplay(learning, as_json=json)
    learning.on_change = display
    problem: str | None = None
    try:
        trio.run(run_with_signals, learning, clock=EventLoopClock())
    except* LearnError as errors:
        problem = " ".join(map(str, errors.exceptions))
    finally:
        display.close()
    if problem is not None:
        raise UserError(problem, exit_code=1)
    if display.pipe_closed:
        raise BrokenPipeError


async def run_with_signals(learning: "LearningRun") -> None:
    """Run the training pipeline. SIGINT and SIGTERM stop it gracefully; SIGTSTP suspends it."""
    import trio

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop_on_signals, learning, signal.SIGINT, signal.SIGTERM)
        nursery.start_soon(_forward_suspend, learning)
        await learning.run()
        nursery.cancel_scope.cancel()


async def _stop_on_signals(learning: "LearningRun", *signals: int) -> None:
    import trio

    with trio.open_signal_receiver(*signals) as received:
        async for _ in received:
            learning.stop()


async def _forward_suspend(learning: "LearningRun") -> None:
    """Forward Ctrl-Z to job processes, which are in their own process groups."""
    import trio

    with trio.open_signal_receiver(signal.SIGTSTP) as received:
        async for _ in received:
            learning.send_signal(signal.SIGSTOP)
            os.kill(os.getpid(), signal.SIGSTOP)  # Returns when this process is resumed.
            learning.send_signal(signal.SIGCONT)


class _RunDisplay:
    """Output for a run: a live page on a terminal, or one line per event otherwise.

    If the output pipe closes, the run stops gracefully and `pipe_closed` is set.
    """

    def __init__(self, learning: "LearningRun", *, as_json: bool) -> None:
        self._learning = learning
        self._json = as_json
        self._last = -STATUS_INTERVAL_S
        self._live = None
        self.pipe_closed = False
        if sys.stdout.isatty() and not as_json:
            from rich.live import Live

            self._live = Live(auto_refresh=False, screen=False)
            self._live.start()

    def __call__(self, event: "Event | None") -> None:
        if self.pipe_closed:
            return
        try:
            self._show(event)
        except BrokenPipeError:
            self.pipe_closed = True
            self._learning.stop()

    def _show(self, event: "Event | None") -> None:
        from ringrift.learn import view

        learning = self._learning
        now = learning.clock.now()
        if self._json:
            if event is not None:
                import msgspec

                print(msgspec.json.encode(event).decode(), flush=True)
        elif self._live is not None:
            if event is not None or now - self._last >= 0.5:
                from rich.text import Text

                self._last = now
                lines = view.render_page(
                    learning.progress, learning.activities, learning.at_s, learning.limit_s
                )
                self._live.update(Text("\n".join(lines)), refresh=True)
        else:
            for line in [] if event is None else view.format_event(learning.progress, event):
                print(line, flush=True)
            if now - self._last >= STATUS_INTERVAL_S:
                self._last = now
                activities = learning.activities.values()
                print(
                    view.format_status_line(learning.progress, learning.at_s, activities),
                    flush=True,
                )

    def close(self) -> None:
        """Restore the terminal."""
        if self._live is not None:
            self._live.stop()
