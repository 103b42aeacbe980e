"""Format check results and the list of checks as text."""

import textwrap
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from ringrift.base.format import plural
from ringrift.doctor.catalog import CheckSpec
from ringrift.doctor.check import State
from ringrift.doctor.runner import CheckResult
from ringrift.wire.text import printable_lines

SYMBOLS: Final[dict[State, str]] = {
    "ok": "✓",
    "warning": "!",
    "failed": "✗",
    "crashed": "☠",
    "unknown": "?",
    "skipped": "–",
    "not applicable": "–",
}
MIN_FOLDED = 3
"""The number of checks that must be omitted for the same reason to share a line."""
FOLDED_WIDTH = 80


def format_report(results: Sequence[CheckResult], printed: Collection[str] = ()) -> str:
    """Format one line for each check, followed by the cause and fix of any problem.

    The checks whose IDs are in `printed` appear only in the totals.
    """
    omitted = defaultdict[str, list[str]](list)
    for result in results:
        if is_omitted(result):
            omitted[result.value].append(result.id)
    folded = {reason: ids for reason, ids in omitted.items() if len(ids) >= MIN_FOLDED}
    shown = [result for result in results if result.id not in folded.get(result.value, ())]

    width = max((len(result.id) for result in results), default=0)
    lines = [line for it in shown if it.id not in printed for line in format_result(it, width)]
    for reason, ids in folded.items():
        text = f"– {reason} ({', '.join(ids)})"
        lines += textwrap.wrap(text, FOLDED_WIDTH, subsequent_indent="  ", break_on_hyphens=False)

    counts = {state: sum(result.state == state for result in results) for state in SYMBOLS}
    totals = ", ".join(f"{number} {state}" for state, number in counts.items() if number)
    lines.append(f"\n{plural(len(results), 'check')}: {totals}.")
    if ids := [each.id for each in results if each.repairable and not _has_repair_outcome(each)]:
        lines.append(f"Add --fix to repair: {', '.join(ids)}.")
    return printable_lines("\n".join(lines)) + "\n"


def is_omitted(result: CheckResult) -> bool:
    """Return whether a check did not run, so that it may share a line with others."""
    return result.state in ("skipped", "not applicable") and not _has_repair_outcome(result)


def _has_repair_outcome(result: CheckResult) -> bool:
    return bool(result.repaired or result.repair_error)


def format_result(result: CheckResult, width: int) -> Iterator[str]:
    """Yield the lines for one check, with its ID padded to `width`."""
    yield f"{SYMBOLS[result.state]} {result.id:<{width}}  {result.value}"
    yield from (f"  {'':<{width}}  {note}" for note in result.notes)
    details = [
        *(("repaired:", change) for change in result.repaired),
        ("repair failed:", result.repair_error),
        ("cause:", result.cause),
        ("fix:  ", result.fix),
    ]
    yield from (f"  {'':<{width}}  {label} {text}" for label, text in details if text)


def format_catalog(specs: Sequence[CheckSpec]) -> str:
    """Format the ID and description of each check."""
    width = max(len(spec.id) for spec in specs)
    return "".join(f"{spec.id:<{width}}  {spec.description}\n" for spec in specs)
