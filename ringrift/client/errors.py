"""The errors that clients raise. Their messages are suitable for display."""

from ringrift.base.errors import UserError


class ClientError(UserError):
    """The base class for errors in communicating with a node."""

    exit_code = 1


class AddressError(ClientError):
    """The node address is invalid. No request was sent."""

    exit_code = 2


class CredentialsError(ClientError):
    """The client's credentials or the server's certificate are unusable."""


class NotRunningError(ClientError):
    """The node is unreachable or did not respond in time."""


class OutcomeUnknownError(NotRunningError):
    """An action was sent but no response arrived, so it may or may not have been applied."""


class RefusedError(ClientError):
    """The node returned an HTTP error. The exception's message is the node's explanation.

    Attributes:
        status: The HTTP status code.
        code: A stable result code if the cluster's state machine refused the request. It is
            None for other errors, and in clusters below state format 11.
    """

    def __init__(self, message: str, status: int = 0, code: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class InvalidResponseError(ClientError):
    """The response is malformed, too large or incompatible with this version."""
