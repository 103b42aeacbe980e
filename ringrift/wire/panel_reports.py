"""Encode a panel member's task results as the payload of a hashgraph event."""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from ringrift.wire.panels import Results, Task, TaskResult, Terms

_decode: Final = msgspec.msgpack.Decoder[Results](Results).decode


def encode_report(results: Sequence[TaskResult | None]) -> bytes:
    """Encode the results of a member's tasks, in task order. None marks a task that failed."""
    return msgspec.msgpack.encode(results)


def decode_reports(terms: Terms, tasks: Sequence[Task], reports: Mapping[int, bytes]) -> Results:
    """Return each task's result from the members' reports. An invalid result counts as missing."""
    results: list[TaskResult | None] = [None] * len(tasks)
    for member, report in reports.items():
        try:
            reported = _decode(report)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            continue
        numbers = [number for number, task in enumerate(tasks) if task.member == member]
        for number, result in zip(numbers, reported, strict=False):
            if result is not None and result.fits(tasks[number], terms):
                results[number] = result
    return tuple(results)
