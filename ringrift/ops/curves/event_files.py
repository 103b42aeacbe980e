"""Write curves to one TensorBoard run, through TensorBoard's own writer."""

from pathlib import Path
from typing import Any, cast

from ringrift.ops.curves.series import Series


class RunWriter:
    """Appends what is new in a run's curves. Methods raise `OSError`.

    TensorBoard replaces a tag's points from the step at which it goes back. A refitted rating, or
    a second export to the same directory, therefore leaves no duplicates.
    """

    def __init__(self, directory: Path) -> None:
        from tensorboard import summary

        self._writer = cast(Any, summary).Writer(str(directory))
        self._written: Series = {}

    @property
    def points(self) -> int:
        return sum(map(len, self._written.values()))

    def write(self, series: Series) -> None:
        for tag, points in series.items():
            written = set(self._written.get(tag, ()))
            first = next((at for at, it in enumerate(points) if it not in written), len(points))
            for point in points[first:]:
                self._writer.add_scalar(tag, point.value, point.games, wall_time=point.at or None)
        self._written = series
        self._writer.flush()

    def close(self) -> None:
        self._writer.close()
