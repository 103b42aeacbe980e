"""Deriving missing journal events from cluster state."""

from ringrift.cluster.state.commands import FailWork
from ringrift.learn.events import Event, RunCreated, TrainingFailed, TrainingStarted
from ringrift.learn.journal_sync import find_missing_events
from ringrift.learn.progress import replay_events
from tests.support.cluster.state.cluster import Ledger, sha, training
from tests.support.learn import SETTINGS


def test_training_failure_is_recorded_when_next_job_is_queued() -> None:
    ledger, journal = Ledger.bootstrap(), list[Event]([RunCreated(SETTINGS, "0.1.0")])

    def sync() -> list[Event]:
        progress = replay_events(journal)
        assert progress is not None
        events = find_missing_events(ledger.state, progress, 0.0)
        journal.extend(events)
        return events

    ledger.add()
    ledger.claim()
    ledger.register(1)
    first = ledger.add(training((sha(1),), games=10), priority=100, attempts=1)
    assert sync()[-1] == TrainingStarted(10, 0.0)
    ledger.do(FailWork(first, ledger.claim().claim, "no memory"))
    ledger.add(training((sha(1),), games=20))
    assert sync() == [TrainingFailed("training failed: no memory", 0.0)]
    assert sync() == [TrainingStarted(20, 0.0)]
