"""Format plain-text tables."""

from collections.abc import Collection, Iterable, Sequence

from rich.cells import cell_len, set_cell_size

from ringrift.wire.text import printable

GAP = "  "
MIN_COLUMN_WIDTH = 8


def clip(text: str, width: int) -> str:
    """Shorten text to at most `width` terminal cells, marking the cut with an ellipsis."""
    return text if cell_len(text) <= width else set_cell_size(text, width - 1).rstrip() + "…"


def format_table(
    header: Sequence[str],
    rows: Iterable[Sequence[str]],
    *,
    right: Collection[str] = (),
    width: int | None = None,
) -> list[str]:
    """Align rows below a header.

    Args:
        header: The column titles.
        rows: The cells of each row. Control characters are removed.
        right: The titles of the columns to align right.
        width: The maximum line width, reached by clipping the widest columns. By default, nothing
            is clipped.

    Returns:
        The header line, then one line for each row.
    """
    table = [header, *([printable(cell) for cell in row] for row in rows)]
    widths = [max(map(cell_len, column)) for column in zip(*table, strict=True)]
    if width is not None:
        available = width - len(GAP) * (len(widths) - 1)
        while sum(widths) > available and max(widths) > MIN_COLUMN_WIDTH:
            widths[widths.index(max(widths))] -= 1

    def format_cell(cell: str, title: str, cell_width: int) -> str:
        cell = clip(cell, cell_width)
        padding = " " * (cell_width - cell_len(cell))
        return padding + cell if title in right else cell + padding

    lines = [
        GAP.join(map(format_cell, row, header, widths, strict=False)).rstrip() for row in table
    ]
    return lines if width is None else [clip(line, width) for line in lines]


def format_fields(fields: Sequence[tuple[str, str]]) -> list[str]:
    """Format `(label, value)` pairs on one line each, with the values aligned."""
    return format_table(("", ""), fields)[1:]
