"""Provider lists and their comparison with the members. No test contacts a real provider."""

import httpx
import pytest
from msgspec.structs import replace

from ringrift.deploy.capacity.api_keys import ApiKeyError
from ringrift.deploy.capacity.provider_checks import compare
from ringrift.deploy.capacity.providers import (
    Account,
    ProviderClient,
    ProviderError,
    ProviderInstance,
    find_accounts,
)
from tests.support import dashboard

KEY = "the-api-key"


class MockApi:
    """Returns prepared responses in virtual time, and records each request's time and query."""

    def __init__(self, provider: str, *responses: httpx.Response | dict | Exception) -> None:
        self.now, self.requests, self._responses = 0.0, [], list(responses)
        http = httpx.Client(transport=httpx.MockTransport(self._respond))
        account = Account(provider, "http://127.0.0.1:1", KEY)
        self.client = ProviderClient(account, http, lambda: self.now, self._sleep)

    def _sleep(self, seconds: float) -> None:
        self.now += seconds

    def _respond(self, request: httpx.Request) -> httpx.Response:
        assert (request.method, request.headers["authorization"]) == ("GET", f"Bearer {KEY}")
        self.requests.append((self.now, dict(request.url.params)))
        response = self._responses.pop(0)
        if isinstance(response, Exception):
            raise response
        return httpx.Response(200, json=response) if isinstance(response, dict) else response

    def list(self) -> list[tuple[str, str, float | None]]:
        return [(each.id, each.state, each.cost_per_hour) for each in self.client.list_instances()]


def test_runpod_follows_cursors_and_retry_after() -> None:
    api = MockApi(
        "runpod",
        {
            "pods": [{"id": "a", "status": "RUNNING", "cost": 0.44}],
            "pagination": {"hasNextPage": True, "nextCursor": "x+/="},
        },
        httpx.Response(429, headers={"retry-after": "30"}),
        {"pods": [{"id": "b", "status": "EXITED"}, {"id": "c", "status": "NEW_STATUS"}]},
    )
    assert api.list() == [("a", "running", 0.44), ("b", "stopped", None), ("c", "running", None)]
    first = {"includeClusterPods": "true"}
    second = first | {"cursor": "x+/="}
    assert api.requests == [(0, first), (1, second), (31, second)]


def test_vast_follows_tokens_and_backs_off_exponentially() -> None:
    api = MockApi(
        "vast",
        {"instances": [{"id": 1, "actual_status": None, "dph_total": 0.3}], "next_token": "t"},
        *[httpx.Response(429, text="API requests too frequent")] * 2,
        {"instances": [{"id": 2, "actual_status": "offline"}], "next_token": None},
    )
    assert api.list() == [("1", "starting", 0.3), ("2", "unhealthy", None)]
    assert api.requests == [(0, {}), *((time, {"after_token": "t"}) for time in (1, 3, 7))]


def test_lambda_gets_one_request_per_second() -> None:
    page = {
        "data": [{"id": "a", "status": "active", "instance_type": {"price_cents_per_hour": 249}}]
    }
    api = MockApi("lambda", page, page)
    assert api.list() == api.list() == [("a", "running", 2.49)]
    assert [time for time, _ in api.requests] == [0, 1]


def test_long_retry_after_is_honored_across_checks_without_waiting() -> None:
    api = MockApi("runpod", httpx.Response(429, headers={"retry-after": "3600"}))
    for _ in range(2):
        with pytest.raises(ProviderError, match="rate limited"):
            api.list()
    assert (len(api.requests), api.now) == (1, 0)


@pytest.mark.parametrize(
    "responses",
    [
        [httpx.Response(401, text=KEY)],
        [httpx.Response(302, headers={"location": "http://127.0.0.1:2"})],
        [httpx.Response(503)] * 5,
        [httpx.ConnectError(f"refused {KEY}")],
        [httpx.Response(200, text="<html>")],
        [{"success": False, "msg": "try later"}],
        [{"instances": [{"id": 1, "dph_total": "nan"}]}],
        [{"instances": [{"id": 1}], "next_token": "same"}] * 2,
        [{"instances": [{"id": 1}], "next_token": "t"}, httpx.Response(404)],
    ],
)
def test_incomplete_list_is_an_error_without_the_key(responses: list) -> None:
    with pytest.raises(ProviderError) as caught:
        MockApi("vast", *responses).list()
    assert KEY not in str(caught.value)


def test_key_is_read_from_a_file(tmp_path) -> None:
    (tmp_path / "key").write_text(f"{KEY}\r\n", "utf-16")
    (account,) = find_accounts({"VAST_API_KEY_FILE": str(tmp_path / "key"), "RUNPOD_API_KEY": ""})
    assert (account.provider, account.key) == ("vast", KEY) and KEY not in repr(account)


@pytest.mark.parametrize(
    "env",
    [
        {"VAST_API_KEY": f"{KEY}\nmore"},
        {"VAST_API_KEY_FILE": KEY},
        {"VAST_API_KEY": KEY, "VAST_API_KEY_FILE": "key"},
        {"VAST_API_KEY": KEY, "VAST_API_URL": "http://unencrypted.invalid"},
    ],
)
def test_invalid_account_is_rejected_without_the_key(env: dict[str, str]) -> None:
    with pytest.raises(ApiKeyError) as caught:
        find_accounts(env)
    assert KEY not in str(caught.value)


MEMBER = replace(dashboard.MEMBER, name="w", votes=False, instance_id="i-1", addresses=())
INSTANCE = ProviderInstance(provider="vast", id="i-1", name="box", state="running", status="")


@pytest.mark.parametrize(
    ("instance", "member", "kinds"),
    [
        ({}, {}, []),
        ({}, None, ["instance_not_joined"]),
        ({}, {"left": True}, ["instance_not_joined"]),
        ({"created_at": 9_500}, None, []),
        ({"state": "starting"}, None, []),
        ({"state": "starting", "created_at": 0}, None, ["instance_not_joined"]),
        ({"name": "notebook-1"}, None, []),
        ({}, {"alive": False}, ["instance_silent"]),
        ({"state": "unhealthy"}, {}, ["instance_unhealthy"]),
        ({"state": "stopped"}, None, ["instance_stopped"]),
        ({"state": "terminated"}, None, []),
        ({"state": "terminated"}, {"alive": False}, ["instance_terminated"]),
        (None, {"alive": False, "provider": "vast"}, ["instance_terminated"]),
        (None, {"alive": False, "provider": "lambda"}, []),
        ({"id": "2", "name": "w"}, {}, []),
        ({"id": "2", "address": "192.0.2.1"}, {"addresses": ("192.0.2.1:8775",)}, []),
        ({"id": "2"}, {"provider": "vast", "provider_instance_id": "2"}, []),
    ],
)
def test_instances_are_compared_with_members(instance, member, kinds: list[str]) -> None:
    instances = [] if instance is None else [replace(INSTANCE, **instance)]
    members = [] if member is None else [replace(MEMBER, **member)]
    result = compare({"vast": instances}, {}, members, ignore=["notebook-*"], now=10_000)
    assert [finding.kind for finding in result.findings] == kinds


def test_unknown_lists_are_not_taken_for_empty_ones() -> None:
    dead = replace(MEMBER, alive=False, provider="vast")
    unreachable = compare({}, {"vast": "HTTP 503"}, [dead], now=0)
    assert [finding.kind for finding in unreachable.findings] == ["provider_unreachable"]
    assert not compare({"vast": [INSTANCE]}, {}, None, now=0).findings
