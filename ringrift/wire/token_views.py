"""The response of `GET /tokens`. It contains no secrets."""

from ringrift.wire.join import Role
from ringrift.wire.views import View

TOKEN_ID_LENGTH = 12


class TokenView(View, frozen=True):
    """A join token, without its secret.

    Attributes:
        id: A prefix of the secret's SHA-256.
        role: The role of members that join with the token.
        reusable: Whether it admits more than one node.
        ephemeral: Whether admitted nodes leave the cluster when they stop.
        uses: The number of members admitted.
        created_at: The creation time, in Unix seconds.
        expires_at: The expiry time, in Unix seconds.
    """

    id: str
    role: Role
    reusable: bool
    ephemeral: bool
    uses: int
    created_at: float
    expires_at: float


class TokensView(View, frozen=True):
    """The response of `GET /tokens`.

    Attributes:
        tokens: All unexpired join tokens, oldest first.
    """

    tokens: tuple[TokenView, ...]
