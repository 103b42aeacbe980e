"""The base class of all views, and the error response."""

import msgspec

MetricValue = int | float | str | None


class View(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The base class for immutable views. Decoding ignores fields added by newer nodes.

    Views form no reference cycles. The garbage collector skips them, because a node holds tens of
    thousands, and a collection blocks the event loop.
    """


class ErrorView(View, frozen=True, omit_defaults=True):
    """The body of an HTTP error response.

    Attributes:
        error: The error message, for display.
        code: A stable result code, such as `token_used`, if the state machine refused an action.
    """

    error: str
    code: str | None = None
