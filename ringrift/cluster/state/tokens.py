"""Join tokens, stored by the SHA-256 of their secret.

The secret itself is never in the Raft log or the state. A used token is kept until it expires, so
that a node that missed the response can retry with the same key.
"""

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.table import Table
from ringrift.wire.job import Sha256
from ringrift.wire.join import Role

MAX_TOKENS = 1_000


class TokenUse(msgspec.Struct, frozen=True, gc=False):
    """The member and key that consumed a single-use token."""

    member: str
    key: Sha256


class Token(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A token that admits a member as `role`, optionally only the ID `member`.

    A single-use token records its user in `used`. A reusable token counts its `uses` instead.
    """

    role: Role
    member: str | None
    created_at_ms: int
    lifetime_s: int
    used: TokenUse | None = None
    uses: int | UnsetType = UNSET
    ephemeral: bool | UnsetType = UNSET

    @property
    def reusable(self) -> bool:
        return self.uses is not UNSET

    @property
    def expires_at_ms(self) -> int:
        return self.created_at_ms + 1000 * self.lifetime_s


class Tokens:
    """The table of join tokens, keyed by the SHA-256 of each token's secret."""

    def __init__(self) -> None:
        self.rows: Table[str, Token] = Table("tokens")

    def create(self, token: Sha256, row: Token) -> Effect:
        if token in self.rows:
            return Effect(Refused.of("token_exists", token=token[:12]))
        if len(self.rows) >= MAX_TOKENS:
            return Effect(Refused.of("too_many_tokens", limit=MAX_TOKENS))
        self.rows[token] = row
        if row.reusable:
            return Effect(Done.of("reusable_token_created", token=token[:12]))
        return Effect(Done.of("token_created", token=token[:12], role=row.role))

    def use(self, token: Sha256, member: str, key: Sha256) -> None:
        """Record that a token admitted a member."""
        row = self.rows[token]
        assert row.used is None, row
        if row.uses is UNSET:
            self.rows[token] = msgspec.structs.replace(row, used=TokenUse(member, key))
        else:
            self.rows[token] = msgspec.structs.replace(row, uses=row.uses + 1)

    def expire(self, token: Sha256) -> Effect:
        if token not in self.rows:
            return Effect(Done.of("token_absent", token=token[:12]))
        del self.rows[token]
        return Effect(Done.of("token_removed", token=token[:12]))
