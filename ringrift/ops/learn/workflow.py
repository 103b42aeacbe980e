"""Prepare a run, run its node while reporting its progress, and return its result."""

import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from ringrift.base.clock import WorkingClock
from ringrift.cluster.pipeline.shared import effective_settings
from ringrift.node.node import Node
from ringrift.ops import Reporter
from ringrift.ops.learn.directory import Limits, RunDirectory, RunRecord
from ringrift.ops.learn.prepare import RunRequest, load_new_settings, prepare_run
from ringrift.ops.learn.result import RunResult, read_result
from ringrift.ops.learn.runner import Runner
from ringrift.ops.learn.settings import DEFAULT_PROFILE, list_ignored_settings
from ringrift.ops.learn.start_model import describe_start, fetch_start_model
from ringrift.ops.models import compile_missing_kernels
from ringrift.present.live_view import LiveView
from ringrift.registry.registry import ModelRegistry
from ringrift.settings.differences import (
    format_assignments,
    list_differences,
    list_recipe,
    subtract_values,
)
from ringrift.settings.location.locate import locate_run
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings

_MAX_EVENTS_PER_POLL = 1_000


def run_learn(
    request: RunRequest,
    start: str | None,
    out: Path | None,
    limits: Limits,
    registry: ModelRegistry,
    reporter: Reporter,
    show: Callable[[object], object],
    *,
    once: bool,
    as_events: bool,
) -> RunResult:
    """Create or resume a run, and run it until a limit or a signal.

    Args:
        request: The run's options.
        start: The reference of the starting model, if any.
        out: The run's directory. The default depends on the game configuration.
        limits: When to stop.
        registry: The source of the starting model.
        reporter: Receives notes and warnings.
        show: Receives each line of progress. A `BrokenPipeError` stops the run, and is raised then.
        once: Also stop after the next training job.
        as_events: Pass the node's events to `show` instead.
    """
    with tempfile.TemporaryDirectory() as scratch:
        if start is not None:
            model = fetch_start_model(registry, start, request.config, Path(scratch), reporter)
            request = replace(request, config=model.config, start=model, start_files=Path(scratch))
        if out is None and request.config is None:
            request = replace(request, config=load_new_settings(request).pipeline.configs[0])
        directory = RunDirectory(locate_run(request.config or "", out, reporter.warn))
        record, settings = prepare_run(directory, request)
    _describe_run(directory, record, settings, reporter)
    for warning in list_ignored_settings(settings, request.env):
        reporter.warn(warning)
    if record.completed == limits:
        reporter.note("The run has already reached this limit. Raise it to continue.")
        return read_result(directory, record)
    if limits.cpu_s is not None:
        compile_missing_kernels(reporter)
    progress = _Progress(show, reporter, as_events)
    runner = Runner(directory, record, settings, limits, once, WorkingClock(), progress.report)
    progress.on_closed = runner.stop
    runner.run_until_signal()
    if progress.is_closed:
        raise BrokenPipeError
    return read_result(directory, record)


def _describe_run(
    directory: RunDirectory, record: RunRecord, settings: Settings, reporter: Reporter
) -> None:
    defaults = load_settings(DEFAULT_PROFILE, {}, {"pipeline.configs": record.config})
    changes = subtract_values(list_recipe(settings), list_recipe(defaults))
    described = format_assignments(changes) or "the default settings"
    reporter.note(f"Training {record.config} in {directory.path}, seed {record.seed}: {described}")
    if record.start is not None:
        reporter.note(describe_start(record.start))


class _Progress:
    """Shows what has changed in a node, as `ringrift up` does without a terminal."""

    def __init__(
        self, show: Callable[[object], object], reporter: Reporter, as_events: bool
    ) -> None:
        self._show = show
        self._reporter = reporter
        self._view = None if as_events else LiveView()
        self._last_seq: int | None = None
        self.is_closed = False
        self.on_closed: Callable[[], object] = lambda: None

    async def report(self, node: Node) -> None:
        context = node.context
        if self._last_seq is None:
            self._warn_of_cluster_settings(node)
            earlier = await context.recorder.recent(1, None)
            self._last_seq = earlier[-1].seq if earlier else 0
        events = await context.recorder.recent(_MAX_EVENTS_PER_POLL, self._last_seq)
        self._last_seq = events[-1].seq if events else self._last_seq
        items: list[object] = list(events)
        if self._view is not None:
            views = node.views
            if views.status is None or views.models is None or views.status.readiness == "starting":
                return
            items = list(self._view.update(views.status, views.models, events, context.clock.now()))
        try:
            for item in () if self.is_closed else items:
                self._show(item)
        except BrokenPipeError:
            self.is_closed = True
            self.on_closed()

    def _warn_of_cluster_settings(self, node: Node) -> None:
        settings = node.context.settings
        if changes := list_differences(
            effective_settings(node.context.state(), settings), settings
        ):
            self._reporter.warn(
                f"`ringrift config set` overrides the settings: {format_assignments(changes)}"
            )
