from ringrift.train.base.context import JobContext, ProgressReporter
from ringrift.wire.job import Progress


def test_rates_are_measured_from_first_report():
    now, lines = [0.0], []
    reporter = ProgressReporter(
        JobContext(lambda: now[0], lines.append, lambda: False), unit="games", total=9
    )
    readings = ((30.0, 0, 100), (30.5, 0, 200), (31.5, 2, 400), (32.0, 3, 500), (34.0, 8, 900))
    for at, done, evaluations in readings:
        now[0] = at
        reporter.report(done, {"evaluations": evaluations})
    assert lines == [
        Progress(0, 9, "games", None, {"evaluations": 100}),  # the first report has no rates
        Progress(2, 9, "games", 2 / 1.5, {"evaluations": 400, "evaluations_per_s": 200.0}),
        Progress(8, 9, "games", 2.0, {"evaluations": 900, "evaluations_per_s": 200.0}),
    ]


def test_rate_is_none_until_work_completes():
    now, lines = [0.0], []
    reporter = ProgressReporter(
        JobContext(lambda: now[0], lines.append, lambda: False), unit="games", total=9
    )
    reporter.report(0, {"decisions": 0})
    now[0] = 4.0
    reporter.report(0, {"decisions": 8})
    assert lines == [Progress(0, 9, "games", None, {"decisions": 8, "decisions_per_s": 2.0})]
