"""Lay out a board's cells at the largest size that fits, and draw their outlines and labels."""

from dataclasses import dataclass
from functools import lru_cache

from ringrift.tui.draw import theme

Point = tuple[int, int]
"""A line and a column."""

_MIN_WALLED_CELL_WIDTH = 4
ROW_LABEL_WIDTH = 2
_HEX_LABEL_WIDTH = 4
_HEX_ROOF = "⣀⠤⠒⠉⠉⠉⠒⠤⣀"
_HEX_FLOOR = "⠉⠒⠤⣀⣀⣀⠤⠒⠉"


class Surface(dict[Point, tuple[str, str]]):
    """An unbounded grid of characters and their styles."""

    def put(self, line: int, column: int, text: str, style: str) -> None:
        for at, character in enumerate(text, column):
            self[line, at] = (character, style)


@dataclass(frozen=True, slots=True)
class Shape:
    """The (x, y) coordinates of a board's cells. Square boards are labeled in any case."""

    cells: tuple[tuple[int, int], ...]
    hexagonal: bool
    labeled: bool = False


@dataclass(frozen=True, slots=True)
class Density:
    """The distance between cells in columns and lines, and whether cells have outlines."""

    cell_width: int
    cell_height: int
    outlined: bool = False

    @property
    def wall_width(self) -> int:
        """The number of columns between the contents of adjacent cells."""
        return int(self.cell_width >= _MIN_WALLED_CELL_WIDTH)

    @property
    def content_width(self) -> int:
        return self.cell_width - self.wall_width

    @property
    def interior(self) -> tuple[int, ...]:
        """The lines between a cell's walls, relative to its middle line."""
        return (-1, 0, 1) if self.cell_height > 3 else (0,)


COMPACT = Density(4, 1)
"""The smallest cells that have room for marks and caps."""
# Largest first.
_SMALL_DENSITIES = (
    Density(4, 2, outlined=True),
    Density(4, 2),
    COMPACT,
    Density(3, 1),
    Density(2, 1),
)
_HEX_DENSITIES = (Density(10, 4, outlined=True), Density(6, 3, outlined=True), *_SMALL_DENSITIES)
_SQUARE_DENSITIES = (Density(8, 4, outlined=True), Density(6, 2, outlined=True), *_SMALL_DENSITIES)


@dataclass(frozen=True, slots=True)
class Layout:
    """The size of a board, and the point at which each cell's content starts."""

    shape: Shape
    density: Density
    width: int
    height: int
    positions: tuple[Point, ...]

    def fits(self, width: int, height: int) -> bool:
        return self.width <= width and self.height <= height


def choose_layout(shape: Shape, width: int, height: int, smallest: Density | None = None) -> Layout:
    """Return the largest layout that fits, or else the smallest one. `shape` must have cells."""
    densities = _HEX_DENSITIES if shape.hexagonal else _SQUARE_DENSITIES
    for density in densities:
        layout = build_layout(shape, density)
        if layout.fits(width, height) or density == smallest:
            return layout
    return build_layout(shape, densities[-1])


@lru_cache(maxsize=32)
def build_layout(shape: Shape, density: Density) -> Layout:
    # Each hexagonal row is shifted by half a cell.
    shift = density.cell_width if shape.hexagonal else 0
    columns = [x * density.cell_width + y * shift // 2 for x, y in shape.cells]
    lines = [y * density.cell_height for _, y in shape.cells]

    outline = min(2, density.cell_height - 1) if density.outlined else 0
    top = outline
    left = density.wall_width
    right = 0
    if not shape.hexagonal:
        top += 1
        left = ROW_LABEL_WIDTH + 1
    elif shape.labeled:
        top += 1
        right = _HEX_LABEL_WIDTH
        left += 2
    top -= min(lines)
    left -= min(columns)
    return Layout(
        shape,
        density,
        width=left + max(columns) + density.cell_width + right,
        height=top + max(lines) + 1 + outline,
        positions=tuple(
            (top + line, left + column) for line, column in zip(lines, columns, strict=True)
        ),
    )


@lru_cache(maxsize=4)
def map_cells(layout: Layout) -> dict[Point, int]:
    """Return the cell that a click at each point selects."""
    density = layout.density
    above = (density.cell_height - 1) // 2
    return {
        (line - above + down, column + across): cell
        for cell, (line, column) in enumerate(layout.positions)
        for down in range(density.cell_height)
        for across in range(density.cell_width)
    }


def draw_grid(layout: Layout) -> Surface:
    """Draw the empty board."""
    surface = Surface()
    if layout.density.outlined:
        (_draw_hexagons if layout.shape.hexagonal else _draw_squares)(surface, layout)
    if not layout.shape.hexagonal:
        _label_squares(surface, layout)
    elif layout.shape.labeled:
        _label_hexagons(surface, layout)
    return surface


def _label_squares(surface: Surface, layout: Layout) -> None:
    """Number the columns and rows, with the last digits that fit."""
    density = layout.density
    placed = list(zip(layout.shape.cells, layout.positions, strict=True))
    digits = min(2, density.cell_width - 1)
    for x, column in {x: column for (x, _), (_, column) in placed}.items():
        surface.put(0, column, f"{str(x)[-digits:]:^{density.content_width}}", theme.DIM)
    for y, line in {y: line for (_, y), (line, _) in placed}.items():
        surface.put(line, 0, str(y)[-ROW_LABEL_WIDTH:].rjust(ROW_LABEL_WIDTH), theme.DIM)


def _label_hexagons(surface: Surface, layout: Layout) -> None:
    """Label the upper end of each diagonal with its x, and the right end of each row with its y."""
    density = layout.density
    placed = dict(zip(layout.shape.cells, layout.positions, strict=True))
    for (x, y), (line, column) in placed.items():
        if (x, y - 1) not in placed:
            label = f"x{x}"
            above = max(0, line - min(3, density.cell_height))
            surface.put(above, column + 1 - len(label), label, theme.DIM)
        if (x + 1, y) not in placed:
            surface.put(line, column + density.cell_width + 1, f"y{y}", theme.DIM)


def _draw_hexagons(surface: Surface, layout: Layout) -> None:
    density = layout.density
    for line, column in layout.positions:
        left = column - 1
        right = left + density.cell_width
        for offset in density.interior:
            surface.put(line + offset, left, "│", theme.RULE)
            surface.put(line + offset, right, "│", theme.RULE)
        if density.content_width == len(_HEX_ROOF):
            surface.put(line - 2, column, _HEX_ROOF, theme.RULE)
            surface.put(line + 2, column, _HEX_FLOOR, theme.RULE)
            continue
        for distance in range(1, density.cell_height):
            surface.put(line - distance, left + distance, "╱", theme.RULE)
            surface.put(line - distance, right - distance, "╲", theme.RULE)
            surface.put(line + distance, left + distance, "╲", theme.RULE)
            surface.put(line + distance, right - distance, "╱", theme.RULE)


def _draw_squares(surface: Surface, layout: Layout) -> None:
    density = layout.density
    left = ROW_LABEL_WIDTH
    top = 1
    cells_per_row = (layout.width - left) // density.cell_width
    for line in range(top, layout.height):
        if (line - top) % density.cell_height:
            first, middle, last, fill = "│││ "
        else:
            is_top = line == top
            is_bottom = line == layout.height - 1
            first, middle, last, fill = "┌┬┐─" if is_top else "└┴┘─" if is_bottom else "├┼┤─"
        interior = middle.join([fill * density.content_width] * cells_per_row)
        surface.put(line, left, first + interior + last, theme.RULE)
