"""Remove secrets from text before it is logged, served or archived.

A secret is recognized by its format, by the name that it is assigned to, or because this process
knows its value. Redact text before truncating it, because part of a secret may not be recognized.
Redaction is idempotent, and every pattern runs in linear time.
"""

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import filterfalse
from typing import Final, cast
from urllib.parse import quote, unquote

REDACTED: Final = "[REDACTED]"
MIN_SECRET_CHARS: Final = 6
"""Shorter values are not searched for, because they would match ordinary text."""
_MAX_CACHED_CHARS: Final = 300
_PUBLIC_TEXT: Final = f"{REDACTED} ringrift"
"""Parts of this text are never searched for. Their replacement would reveal them."""
_FIELD_WORD = re.compile(r"[a-z_.]{1,19}")
"""A secret like this occurs in a field name only by chance, and the name would reveal it."""

_SECRET_NAME = re.compile(
    r"(?:secret|token|password|passwd|passphrase|credential|cookie|authorization|webhook)s?"
    r"(?![a-z])|(?:^|[_.-])(?:pass|auth|dsn)$|[_.-](?:pwd|pat)$"
    r"|(?:[_.-]|api|auth|access|secret|private)key(?![a-z])",
    re.IGNORECASE,
)
_REFERENCE_NAME = re.compile(r"[_.-](?:file|path|dir|sock|length|limit|timeout)$", re.IGNORECASE)
_URL_CREDENTIALS = re.compile(r"(?<=://)[^\s/?#]{1,1024}(?=@)")
_KEY_BEGIN = r"-----BEGIN [A-Z ]{0,30}PRIVATE KEY[A-Z ]{0,10}-----"
_KEY_END = r"-----END [A-Z ]{0,30}PRIVATE KEY[A-Z ]{0,10}-----"
_WORD_START = r"(?:(?<![A-Za-z0-9_-])|(?<=[0-9]m))"  # A color code ends with a digit and "m".
_PROVIDER_KEYS = (
    r"(?:sk|xox[a-z]|glpat)-[A-Za-z0-9_-]{20,}",  # model providers, Slack and GitLab
    r"(?:hf|rpa|gh[opsur]|github_pat|dop_v1)_[A-Za-z0-9_]{30,}",  # model hubs and hosting
    r"secret_[A-Za-z0-9_-]{1,64}_[0-9a-f]{32}\.[A-Za-z0-9]{16,}",  # Lambda Cloud
    r"AIza[A-Za-z0-9_-]{35}",  # Google Cloud
    r"eyJ[A-Za-z0-9_-]{8,}+\.[A-Za-z0-9_-]{8,}+\.[A-Za-z0-9_-]*",  # JSON Web Tokens
)

_SECRET_FORMATS = tuple(
    re.compile(pattern)
    for pattern in (
        # Private keys, whose newlines may be escaped or collapsed.
        rf"{_KEY_BEGIN}(?:[A-Za-z0-9+/=\s\\]*+{_KEY_END}|(?:[\s\\]*+[A-Za-z0-9+/=]{{16,}}+)*+)",
        # A full line of PEM data without its header. Hashes are not mixed-case.
        r"(?m)^(?=.{0,63}[a-z])(?=.{0,63}[A-Z])[A-Za-z0-9+/]{64}$",
        r"rrf?1\.[A-Za-z0-9_-]{16,}",  # join and rejoin tokens
        r"(?:AKIA|ASIA)[A-Z0-9]{16}",  # AWS access key IDs
        r"tskey-[A-Za-z0-9_-]{8,}",  # Tailscale
        f"{_WORD_START}(?:{'|'.join(_PROVIDER_KEYS)})",
        _URL_CREDENTIALS.pattern,
    )
)
# The first group is context that stays visible.
_SECRETS_IN_CONTEXT = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"(https?://hooks\.slack\.com/)[^\s'\"<>]+",
        r"(https?://[\w.:-]{1,100}/(?:[\w.-]{1,40}/){0,3}?(?:web)?hook\w{0,3}/)[^\s'\"<>]+",
        r"(bearer +)[A-Za-z0-9._~+/=-]{8,}",
        r"(authorization['\"]?[:=,] *b?['\"]?(?:basic|token|key) +)[A-Za-z0-9._~+/=-]+",
        r"([?&](?:x-amz-signature|x-goog-signature|signature|sig|key)=)[^\s&'\"]+",
    )
)
_ASSIGNMENT = re.compile(
    r"(?<![\w.-])(?P<name>[\w.-]{3,100}+)(?P<separator>\\?['\"]? ?[:=] ?|(?= [^\s-]) )"
)
_ASSIGNED_VALUE = re.compile(
    r"""(?P<quote>b?\\?["'])(?P<quoted>(?:(?!\\?["'](?:[\s,;)}\]]|$)).)+)|[^\s"']+"""
)
_KEY_DATA = re.compile(r"(?:^\s*[A-Za-z0-9+/=]++|(?<=\s)[A-Za-z0-9+/=]{16,}+)\s*$")


def is_secret_name(name: str) -> bool:
    """Return whether a variable, setting or field with this name is likely to hold a secret."""
    return bool(_SECRET_NAME.search(name)) and not _REFERENCE_NAME.search(name)


def find_secrets(values: Mapping[str, str]) -> Iterator[str]:
    """Yield the secrets in environment variables or settings, including passwords in URLs."""
    for name, value in values.items():
        is_location = value.startswith("/") and "credentials" in name.lower()
        if is_secret_name(name) and not is_location:
            yield value
            if path := re.match(r"https?://[^/]+(/.{12,})", value):
                yield path[1]  # HTTP libraries often report the path separately.
        for credentials in map(unquote, _URL_CREDENTIALS.findall(value)):
            yield credentials.partition(":")[2]
            yield base64.b64encode(credentials.encode(errors="replace")).decode()


class Redactor:
    """Replaces secrets with `REDACTED`. It can be shared between threads."""

    def __init__(self) -> None:
        self._known: tuple[str, ...] = ()
        self._known_in_names: tuple[str, ...] = ()

    def add_secrets(self, secrets: Iterable[str]) -> None:
        """Also redact these values, each of their lines, and their common encodings."""
        forms = {form for secret in secrets for form in _list_forms(secret)}
        usable = {
            form for form in forms if len(form) >= MIN_SECRET_CHARS and form not in _PUBLIC_TEXT
        }
        self._known = tuple(sorted(usable.union(self._known), key=len, reverse=True))
        self._known_in_names = tuple(filterfalse(_FIELD_WORD.fullmatch, self._known))

    def redact(self, text: str) -> str:
        """Return `text` without secrets."""
        return _redact(text, self._known)

    def redact_value(self, value: object) -> object:
        """Return a JSON-compatible copy of `value` without secrets. Other objects become text."""
        if value is None or isinstance(value, int | float):
            return value
        if isinstance(value, Mapping):
            return {
                _redact(str(name), self._known_in_names): self._redact_field(str(name), field)
                for name, field in cast(Mapping[object, object], value).items()
            }
        if isinstance(value, list | tuple):
            return [self.redact_value(item) for item in cast(Iterable[object], value)]
        return self.redact(value if isinstance(value, str) else repr(value))

    def _redact_field(self, name: str, value: object) -> object:
        is_secret = isinstance(value, str | bytes) and bool(value) and is_secret_name(name)
        return REDACTED if is_secret else self.redact_value(value)


class LineRedactor:
    """Redacts consecutive lines of one stream, in which a private key may span several lines."""

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self._in_key = False

    def redact(self, line: str) -> str:
        """Return the next line without secrets."""
        if self._in_key:
            line, matches = _KEY_DATA.subn(REDACTED, line)
            self._in_key = bool(matches) or not line.strip()
        if re.search(_KEY_BEGIN, line):
            self._in_key = not re.search(_KEY_END, line)
        return self._redactor.redact(line)


def _list_forms(secret: str) -> Iterator[str]:
    yield secret.strip()
    yield " ".join(secret.split())
    yield repr(secret)[1:-1]
    yield json.dumps(secret)[1:-1]
    yield quote(secret, safe="", errors="replace")
    yield from (line.strip() for line in secret.splitlines() if not line.startswith("-----"))


def _redact(text: str, secrets: Iterable[str]) -> str:
    for secret in secrets:
        text = text.replace(secret, REDACTED)
    is_short = len(text) <= _MAX_CACHED_CHARS
    return _redact_patterns_cached(text) if is_short else _redact_patterns(text)


def _redact_patterns(text: str) -> str:
    for pattern in _SECRET_FORMATS:
        text = pattern.sub(REDACTED, text)
    for pattern in _SECRETS_IN_CONTEXT:
        text = pattern.sub(rf"\1{REDACTED}", text)
    return _redact_assignments(text)


# A node redacts the same status messages and field names many times per second.
_redact_patterns_cached = lru_cache(maxsize=512)(_redact_patterns)


def _redact_assignments(text: str) -> str:
    """Redact values in `NAME=VALUE`, `NAME: VALUE` and `--NAME VALUE` if the name is secret."""
    if not _SECRET_NAME.search(text) and not re.search(r"(?i)(?:pass|auth|dsn|pwd|pat)\b", text):
        return text
    parts: list[str] = []
    position = 0
    for assignment in _ASSIGNMENT.finditer(text):
        name, separator = assignment["name"], assignment["separator"]
        if assignment.end() < position or not is_secret_name(name):
            continue
        if separator == " " and not name.startswith("--"):
            continue
        start = assignment.end()
        is_secret = separator in ("=", " ") or _is_credential(name, text[start : start + 64])
        if is_secret and (value := _ASSIGNED_VALUE.match(text, start)):
            parts += [text[position : value.start()], value["quote"] or "", REDACTED]
            position = value.end()
    return "".join(parts) + text[position:]


def _is_credential(name: str, value: str) -> bool:
    """Distinguish a secret from prose, as in "invalid token: expected", and from source code."""
    if re.match(r"""b?\\?["']""", value):
        return True
    word = re.split(r"""[\s"']""", value, maxsplit=1)[0]
    if len(word) < MIN_SECRET_CHARS or "(" in word:
        return False
    return name.lower().endswith("password") or len(word) >= 20 or any(map(str.isdigit, word))


REDACTOR: Final = Redactor()
"""This process's redactor. Like the logging configuration, it is set up once at startup."""
