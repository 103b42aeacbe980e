"""List the instances in RunPod, Lambda and Vast accounts. Every request is a GET."""

import datetime as dt
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Annotated, Final, Literal

import httpx
import msgspec

from ringrift.base.bounded import MIB
from ringrift.base.format import format_duration
from ringrift.deploy.capacity.api_keys import KEY_VARIABLES, ApiKeyError, read_api_key
from ringrift.deploy.capacity.backend import to_unix_time
from ringrift.wire.decoding import json_decoder

REQUEST_TIMEOUT_S: Final = 20
REQUEST_INTERVAL_S: Final = 1.0
"""Lambda allows one request per second, and Vast enforces a minimum interval per endpoint."""
MAX_ATTEMPTS: Final = 5
MAX_RETRY_DELAY_S: Final = 60
MAX_PAGES: Final = 200
MAX_RESPONSE_BYTES: Final = 16 * MIB

State = Literal["starting", "running", "unhealthy", "stopped", "terminated"]
"""A `stopped` instance is billed only for its disk, and a `terminated` one not at all."""

_Price = Annotated[float, msgspec.Meta(ge=0, le=1e6)]
_Id = Annotated[str, msgspec.Meta(min_length=1)]


class ProviderError(Exception):
    """A provider did not return its complete list of instances."""


class ProviderInstance(msgspec.Struct, frozen=True, kw_only=True):
    """An instance in a provider account. Unknown values are None.

    Attributes:
        status: The provider's own word for the state.
        cost_per_hour: The price in US dollars while it runs.
        address: Its IP address, unless other instances may share it.
        created_at: The time of its creation, in Unix seconds.
    """

    provider: str
    id: str
    name: str | None
    state: State
    status: str
    cost_per_hour: float | None = None
    address: str | None = None
    created_at: float | None = None


@dataclass(frozen=True, slots=True)
class Account:
    """A provider's name, the URL of its API and an API key."""

    provider: str
    url: str
    key: str = field(repr=False)


_Page = tuple[list[ProviderInstance], dict[str, str] | None]
"""Instances, and the query of the next page if there is one."""


def _decode[T](body: bytes, kind: type[T]) -> T:
    try:
        return json_decoder(kind, strict=False).decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProviderError(f"invalid response: {error}") from error


class _Pod(msgspec.Struct, rename="camel"):
    id: _Id
    status: str
    name: str | None = None
    cost: _Price | None = None
    created_at: dt.datetime | None = None


class _Pagination(msgspec.Struct, rename="camel"):
    has_next_page: bool = False
    next_cursor: str | None = None


class _PodList(msgspec.Struct):
    pods: list[_Pod]
    pagination: _Pagination | None = None


_RUNPOD_STATES: Final[Mapping[str, State]] = {
    "PROVISIONING": "starting",
    "STARTING": "starting",
    "EXITED": "stopped",
    "ERROR": "unhealthy",
    "TERMINATED": "terminated",
}


def _parse_runpod(body: bytes) -> _Page:
    page = _decode(body, _PodList)
    instances = [
        ProviderInstance(
            provider="runpod",
            id=pod.id,
            name=pod.name,
            state=_RUNPOD_STATES.get(pod.status, "running"),
            status=pod.status,
            cost_per_hour=pod.cost,
            created_at=None if pod.created_at is None else to_unix_time(pod.created_at),
        )
        for pod in page.pods
    ]
    if page.pagination is None or not page.pagination.has_next_page:
        return instances, None
    if not page.pagination.next_cursor:
        raise ProviderError("invalid response: the next page has no cursor")
    return instances, {"cursor": page.pagination.next_cursor}


class _LambdaType(msgspec.Struct):
    price_cents_per_hour: _Price | None = None


class _LambdaInstance(msgspec.Struct):
    id: _Id
    status: str
    name: str | None = None
    ip: str | None = None
    instance_type: _LambdaType | None = None


class _LambdaList(msgspec.Struct):
    data: list[_LambdaInstance]


_LAMBDA_STATES: Final[Mapping[str, State]] = {
    "booting": "starting",
    "unhealthy": "unhealthy",
    "terminating": "terminated",
    "terminated": "terminated",
    "preempted": "terminated",
}


def _parse_lambda(body: bytes) -> _Page:
    instances: list[ProviderInstance] = []
    for each in _decode(body, _LambdaList).data:
        cents = (each.instance_type or _LambdaType()).price_cents_per_hour
        instances.append(
            ProviderInstance(
                provider="lambda",
                id=each.id,
                name=each.name,
                state=_LAMBDA_STATES.get(each.status, "running"),
                status=each.status,
                cost_per_hour=None if cents is None else cents / 100,
                address=each.ip,
            )
        )
    return instances, None


class _VastInstance(msgspec.Struct):
    id: int
    actual_status: str | None = None
    label: str | None = None
    dph_total: _Price | None = None
    start_date: float | None = None


class _VastList(msgspec.Struct):
    instances: list[_VastInstance]
    next_token: str | None = None


_VAST_STATES: Final[Mapping[str | None, State]] = {
    None: "starting",
    "created": "starting",
    "loading": "starting",
    "stopped": "stopped",
    "exited": "stopped",
    "frozen": "unhealthy",
    "unknown": "unhealthy",
    "offline": "unhealthy",
}


def _parse_vast(body: bytes) -> _Page:
    page = _decode(body, _VastList)
    instances = [
        ProviderInstance(
            provider="vast",
            id=str(each.id),
            name=each.label,
            state=_VAST_STATES.get(each.actual_status, "running"),
            status=each.actual_status or "provisioning",
            cost_per_hour=each.dph_total,
            created_at=each.start_date,
        )
        for each in page.instances
    ]
    return instances, {"after_token": page.next_token} if page.next_token else None


@dataclass(frozen=True, slots=True)
class _Api:
    url: str
    path: str
    parse: Callable[[bytes], _Page]
    query: tuple[tuple[str, str], ...] = ()


APIS: Final = {
    "lambda": _Api("https://cloud.lambda.ai", "/api/v1/instances", _parse_lambda),
    "runpod": _Api(
        "https://api.runpod.io", "/v2/pods", _parse_runpod, (("includeClusterPods", "true"),)
    ),
    "vast": _Api("https://console.vast.ai", "/api/v1/instances/", _parse_vast),
}

_SAFE_URL: Final = re.compile(
    r"(https://[\w.-]+|http://(127\.0\.0\.1|localhost))(:\d{1,5})?(/[\w./-]*)?", re.ASCII
)


def find_accounts(env: Mapping[str, str]) -> list[Account]:
    """Return an account for each provider whose API key is set. Raises `ApiKeyError`."""
    accounts: list[Account] = []
    for provider, api in APIS.items():
        if (key := read_api_key(provider, env)) is not None:
            variable = f"{provider.upper()}_API_URL"
            url = env.get(variable) or api.url
            if not _SAFE_URL.fullmatch(url):
                raise ApiKeyError(
                    f"Invalid {variable}: expected an https:// URL without credentials, or an "
                    "http:// URL on 127.0.0.1"
                )
            accounts.append(Account(provider, url.rstrip("/"), key))
    return accounts


class ProviderClient:
    """Lists one account's instances within the provider's rate limit.

    Args:
        account: The account to read.
        http: The client for requests.
        clock: Returns the time in Unix seconds.
        sleep: Waits for a number of seconds.
    """

    def __init__(
        self,
        account: Account,
        http: httpx.Client,
        clock: Callable[[], float],
        sleep: Callable[[float], None],
    ) -> None:
        self.provider = account.provider
        self._account, self._api, self._http = account, APIS[account.provider], http
        self._clock, self._sleep = clock, sleep
        self._next_request_at = 0.0

    def list_instances(self) -> list[ProviderInstance]:
        """Return the instances on all pages. Raises `ProviderError` instead of a partial list."""
        instances: dict[str, ProviderInstance] = {}
        queries: list[dict[str, str]] = [{}]
        while len(queries) <= MAX_PAGES:
            page, query = self._api.parse(self._fetch(queries[-1]))
            instances |= {instance.id: instance for instance in page}
            if query is None:
                return list(instances.values())
            if query in queries:
                raise ProviderError("invalid response: a page was repeated")
            queries.append(query)
        raise ProviderError(f"the list has more than {MAX_PAGES} pages")

    def _fetch(self, query: dict[str, str]) -> bytes:
        """Request a page, and retry after a rate limit or server error."""
        status = 0
        for attempt in range(1, MAX_ATTEMPTS + 1):
            self._wait_for_turn()
            response, body = self._send(query)
            status = response.status_code
            if response.is_success:
                return body
            if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
                raise ProviderError(f"HTTP {status}; check {KEY_VARIABLES[self.provider]}")
            if status != HTTPStatus.TOO_MANY_REQUESTS and not response.is_server_error:
                raise ProviderError(f"HTTP {status}")
            # Vast never sends Retry-After, and expects exponential backoff instead.
            delay_s = _parse_retry_after(response.headers.get("retry-after", ""), self._clock())
            self._next_request_at = self._clock() + max(2.0**attempt, delay_s)
        raise ProviderError(f"HTTP {status} in {MAX_ATTEMPTS} attempts")

    def _wait_for_turn(self) -> None:
        delay_s = self._next_request_at - self._clock()
        if delay_s > MAX_RETRY_DELAY_S:
            raise ProviderError(f"rate limited for another {format_duration(delay_s)}")
        if delay_s > 0:
            self._sleep(delay_s)

    def _send(self, query: dict[str, str]) -> tuple[httpx.Response, bytes]:
        body = bytearray()
        try:
            with self._http.stream(
                "GET",
                self._account.url + self._api.path,
                params=dict(self._api.query) | query,
                headers={"authorization": f"Bearer {self._account.key}"},
                timeout=REQUEST_TIMEOUT_S,
            ) as response:
                for chunk in response.iter_bytes():
                    body += chunk
                    if len(body) > MAX_RESPONSE_BYTES:
                        raise ProviderError("invalid response: it is too large")
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            reason = str(error).replace(self._account.key, "…") or type(error).__name__
            raise ProviderError(f"no response: {reason}") from error
        finally:
            self._next_request_at = self._clock() + REQUEST_INTERVAL_S
        return response, bytes(body)


def _parse_retry_after(text: str, now: float) -> float:
    """Return the delay that a Retry-After header asks for, or 0 if it is missing or invalid."""
    if re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)?", text):
        return float(text)
    try:
        return to_unix_time(parsedate_to_datetime(text)) - now
    except ValueError, OverflowError:
        return 0.0
