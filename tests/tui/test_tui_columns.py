"""Column layout and truncation within the available width."""

from hypothesis import given
from hypothesis import strategies as st

from ringrift.tui.columns import Cell, Column, Listing, Row, clip, fit, lines

words = st.text("abc ", max_size=30)
columns = st.builds(Column, words, right=st.booleans(), flex=st.booleans(), drop=st.integers(0, 3))


@st.composite
def listings(draw: st.DrawFn) -> Listing:
    heads = tuple(draw(st.lists(columns, min_size=1, max_size=6)))
    rows = tuple(
        Row(str(i), tuple(Cell(draw(words)) for _ in heads)) for i in range(draw(st.integers(0, 4)))
    )
    return Listing(heads, rows, "nothing")


@given(listing=listings(), width=st.integers(1, 200))
def test_lines_fit_available_width(listing: Listing, width: int) -> None:
    shown = lines(listing, width)
    assert all(len(line) <= width for line in shown)
    assert len(shown) == 1 + max(1, len(listing.rows))


@given(listing=listings(), width=st.integers(1, 200))
def test_required_columns_are_never_dropped(listing: Listing, width: int) -> None:
    kept = {index for index, _ in fit(listing, width)}
    assert kept >= {i for i, column in enumerate(listing.columns) if not column.drop}


def test_columns_drop_by_priority_and_flex_column_fills_remainder() -> None:
    heads = (Column("A"), Column("B", drop=1), Column("C", drop=2), Column("D", flex=True, least=9))
    cells = tuple(Cell("x" * 10) for _ in heads)
    listing = Listing(heads, (Row("k", cells),), "")
    assert fit(listing, 60) == ((0, 10), (1, 10), (2, 10), (3, 24))
    assert fit(listing, 40) == ((0, 10), (1, 10), (3, 16))
    assert fit(listing, 25) == ((0, 10), (3, 13))


def test_truncated_text_has_an_ellipsis() -> None:
    assert clip("abcdef", 4) == "abc…"
    assert clip("ab", 4, right=True) == "  ab"
    assert clip("abc", 1) == "a"


def test_prose_is_truncated_at_word_boundary_and_names_anywhere() -> None:
    assert clip("whether the next fit goes on", 23) == "whether the next fit…  "
    assert clip("whether the next fit goes on", 21) == "whether the next fit…"
    assert clip("a workstation-of-dana", 12) == "a workstati…"
