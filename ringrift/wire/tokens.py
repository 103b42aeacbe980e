"""The response of `GET /tokens`. It contains no secrets."""

from ringrift.wire.join import Role
from ringrift.wire.views import View

TOKEN_ID_LENGTH = 12


class TokenView(View, frozen=True):
    """A join token. `id` is a prefix of its secret's SHA-256, and times are Unix seconds."""

    id: str
    role: Role
    reusable: bool
    ephemeral: bool
    uses: int
    created_at: float
    expires_at: float


class TokensView(View, frozen=True):
    """All unexpired join tokens, oldest first."""

    tokens: tuple[TokenView, ...]
