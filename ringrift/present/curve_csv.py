"""Format the Elo curve as CSV."""

import csv
import io
import re
from collections.abc import Iterable

from msgspec.structs import astuple

from ringrift.wire.views.curves import CurvePoint

_PLAIN_TEXT = re.compile(r"[a-z]\w*|(?!\d+(e\d+)?$)[0-9a-f]{64}|\d{4}-\d\d-\d\dT[\d:]+Z")
"""Text that a spreadsheet reads neither as a formula nor as a number. CSV quotes do not help."""


def format_curve_csv(points: Iterable[CurvePoint]) -> str:
    """Return a header and a row for each point. An unknown value is an empty cell."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CurvePoint.__struct_fields__)
    writer.writerows(map(_format_cell, astuple(point)) for point in points)
    return out.getvalue()


def _format_cell(value: object) -> object:
    if isinstance(value, str) and not _PLAIN_TEXT.fullmatch(value):
        return "'" + "".join(filter(str.isprintable, value))
    return round(value, 4) if isinstance(value, float) else value
