"""Read a join token from an argument, a file, standard input or the environment.

Errors name the source of the token, never its contents.
"""

import os
import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

from ringrift.base.bounded import KIB
from ringrift.base.text import decode_text, read_text
from ringrift.wire.join import PREFIX, TOKEN_VARIABLE, Token, TokenFormatError, read_token

MAX_FILE_BYTES = 64 * KIB
TERMINAL_HINT = "To join without a token, run `ringrift join` in a terminal (`ssh -t`)."
_TOKEN_LIKE = re.compile(r"rr1\.[\w-]{20}|[\w-]{64}", re.IGNORECASE)
_OPTION = re.compile(r"(?:^| )(--[a-z][a-z_-]{2,19}|^-[a-z])(?:[ =]|$)")


@dataclass(frozen=True, slots=True)
class TokenSource:
    """The possible sources of a join token. The command line overrides the environment."""

    argument: str | None = field(default=None, repr=False)
    file: str | None = field(default=None, repr=False)
    variable: str | None = field(default=None, repr=False)

    @classmethod
    def take(cls, file: str | None, argument: str | None = None) -> TokenSource:
        """Collect the token sources, and unset the token variable to hide it from subprocesses."""
        return cls(argument, file, os.environ.pop(TOKEN_VARIABLE, None))

    @property
    def is_given(self) -> bool:
        """Whether any token source was set. Even an empty value is treated as a request to join."""
        return self != TokenSource()

    def read(self) -> Token:
        """Read and validate the token. Raises `TokenFormatError`."""
        if option := _OPTION.search(self.argument or ""):
            raise TokenFormatError(
                f"Unknown option: {option[1]}. Run `ringrift join --help` to list the options."
            )
        if self.argument is not None and self.file is not None:
            raise TokenFormatError("Pass either a token or --join-file, not both.")
        if self.file is not None:
            return _read_token_file(self.file)
        if self.argument is not None:
            if self.argument == "-" or os.access(self.argument, os.F_OK):
                return _read_token_file(self.argument)
            return _parse_token(
                self.argument, "the argument (which is not an existing file either)"
            )
        if self.variable is not None:
            return _parse_token(self.variable, TOKEN_VARIABLE)
        return _read_token_file("-")


def _read_token_file(name: str) -> Token:
    if not name:
        raise TokenFormatError(
            "--join-file is empty: expected the path of a file that holds a token."
        )
    source = "standard input" if name == "-" else name
    try:
        if name == "-":
            text = decode_text(sys.stdin.buffer.read(MAX_FILE_BYTES))
        else:
            text = read_text(Path(name), MAX_FILE_BYTES)
    except OSError as error:
        if _TOKEN_LIKE.search(Path(name).name):
            raise TokenFormatError(
                f"--join-file expects a path. To pass the token itself, set {TOKEN_VARIABLE}."
            ) from None
        raise TokenFormatError(
            f"Cannot read the join token from {source}: {error.strerror}."
        ) from error
    return _parse_token(text, source)


def _parse_token(text: str, source: str) -> Token:
    from ringrift.wire.certificates import CertificateError, read_certificates

    # Ignore comment lines, which may contain an old token.
    text = "\n".join(line for line in text.splitlines() if not line.lstrip().startswith("#"))
    fix = f"Copy the whole output of `ringrift token create`, which begins with {PREFIX}"
    if not text.strip():
        raise TokenFormatError(f"No join token in {source}: it is empty. {fix}")
    if text.count(PREFIX) > 1:
        raise TokenFormatError(f"Found several join tokens in {source}; keep only one.")
    try:
        token = read_token(text)
        read_certificates(token.root.encode("ascii"))
    except (TokenFormatError, CertificateError, UnicodeError) as error:
        raise TokenFormatError(f"Invalid or incomplete join token in {source}. {fix}") from error
    return token
