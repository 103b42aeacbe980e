"""Run workers as dstack tasks, through the REST API of a dstack server."""

import datetime as dt
import shlex
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Annotated, Any, Final

import httpx
import msgspec

from ringrift.deploy.capacity.backend import (
    BackendError,
    Instance,
    InstanceState,
    RejectedError,
    WorkerSpec,
    to_unix_time,
)
from ringrift.deploy.capacity.pool import DstackSettings
from ringrift.wire.decoding import json_decoder
from ringrift.wire.redaction import Redactor

REQUEST_TIMEOUT_S: Final = 60
PAGE_SIZE: Final = 100
MAX_PAGES: Final = 100
OVERHEAD_S: Final = 3_600
"""dstack's `max_duration` excludes provisioning, pulling the image and stopping."""
STOP_DURATION_S: Final = 120
"""Limits only the detachment of volumes."""
STOP_GRACE_S: Final = 4
"""dstack kills a task 10 s after it asks it to stop, and the node's last uploads may take 5 s."""
TERMINATION_S: Final = 120
"""How long an instance is assumed to be billed after its run has finished."""
PROVISIONING_STATUSES: Final = ("pending", "submitted", "provisioning")
FINISHED_STATUSES: Final = ("done", "failed", "terminated")
PROVIDER_NAMES: Final = {"vastai": "vast"}
"""The providers that `ringrift fleet providers` calls by another name."""


class _NotFoundError(RejectedError):
    """The run or secret does not exist."""


class _Provisioning(msgspec.Struct):
    backend: str
    instance_id: str
    price: Annotated[float, msgspec.Meta(ge=0, le=1e6)]


class _Submission(msgspec.Struct):
    finished_at: dt.datetime | None = None
    termination_reason: str | None = None
    job_provisioning_data: _Provisioning | None = None


class _RunSpec(msgspec.Struct):
    run_name: str


class _Run(msgspec.Struct):
    id: str
    submitted_at: dt.datetime
    last_processed_at: dt.datetime
    status: str
    run_spec: _RunSpec
    latest_job_submission: _Submission | None = None


class _ErrorDetail(msgspec.Struct):
    msg: str
    code: str | None = None
    loc: tuple[str | int, ...] = ()


class _ErrorBody(msgspec.Struct):
    detail: list[_ErrorDetail] | _ErrorDetail


class DstackBackend:
    """A `Backend` that submits one task for each worker.

    The join token is stored as a dstack secret, because the API returns a run's `env` to every
    member of the project.

    Args:
        settings: The server, project and task fields.
        api_token: The token of a dstack user who can manage the project's secrets.
        http: The client for requests to the server.
        clock: Returns the time in Unix seconds.
    """

    def __init__(
        self,
        settings: DstackSettings,
        api_token: str,
        http: httpx.Client,
        clock: Callable[[], float],
    ) -> None:
        self._settings, self._api_token, self._http, self._clock = settings, api_token, http, clock
        self._url, self._project = settings.url.rstrip("/"), f"project/{settings.project}"
        self._redactor = Redactor()
        self._redactor.add_secrets([api_token])
        self.address, self.overhead_s = f"{self._url} (project {settings.project})", OVERHEAD_S

    def list(self, prefix: str, expected: Collection[str]) -> list[Instance]:
        runs = {run.run_spec.run_name: run for run in self._list_active_runs()}
        for name in set(expected) - runs.keys():
            with suppress(_NotFoundError):
                runs[name] = self._query(f"{self._project}/runs/get", {"run_name": name}, _Run)
        now = self._clock()
        return [_build_instance(run, now) for name, run in runs.items() if name.startswith(prefix)]

    def validate(self, spec: WorkerSpec) -> None:
        request = {"run_spec": self._build_run_spec(spec), "max_offers": 1}
        self._post(f"{self._project}/runs/get_plan", request)

    def launch(self, spec: WorkerSpec, join_token: str) -> None:
        self._redactor.add_secrets([join_token])
        secret = {"name": _get_secret_name(spec.name), "value": join_token}
        self._post(f"{self._project}/secrets/create_or_update", secret)
        request = {"plan": {"run_spec": self._build_run_spec(spec)}, "force": False}
        try:
            self._post(f"{self._project}/runs/apply", request)
        except RejectedError:
            with suppress(BackendError):  # The token is revoked, so a leftover secret is harmless.
                self._delete_secret(spec.name)
            raise

    def stop(self, name: str) -> None:
        self._post(f"{self._project}/runs/stop", {"runs_names": [name], "abort": False})
        self._delete_secret(name)

    def _delete_secret(self, name: str) -> None:
        with suppress(_NotFoundError):
            request = {"secrets_names": [_get_secret_name(name)]}
            self._post(f"{self._project}/secrets/delete", request)

    def _build_run_spec(self, spec: WorkerSpec) -> dict[str, Any]:
        node = shlex.join(["ringrift", *spec.node_arguments])
        token_reference = "${{ secrets." + _get_secret_name(spec.name) + " }}"
        configuration = {
            **self._settings.task,
            "type": "task",
            "name": spec.name,
            "commands": [*spec.setup, f"exec {node}"],
            "env": {
                "RINGRIFT_WORKER_STOP_GRACE_S": str(STOP_GRACE_S),
                **spec.env,
                "RINGRIFT_JOIN_TOKEN": token_reference,
            },
            "max_duration": spec.duration_s,
            "max_price": spec.max_price,
            "stop_duration": STOP_DURATION_S,
            "idle_duration": 0,
            "retry": False,
        }
        return {"run_name": spec.name, "configuration": configuration}

    def _list_active_runs(self) -> Iterator[_Run]:
        query: dict[str, Any] = {
            "project_name": self._settings.project,
            "only_active": True,
            "job_submissions_limit": 1,
            "limit": PAGE_SIZE,
        }
        for _ in range(MAX_PAGES):
            page = self._query("runs/list", query, tuple[_Run, ...])
            yield from page
            if len(page) < PAGE_SIZE:
                return
            query |= {"prev_submitted_at": page[-1].submitted_at, "prev_run_id": page[-1].id}
        raise BackendError(f"dstack lists more than {MAX_PAGES * PAGE_SIZE} active runs")

    def _query[T](self, path: str, request: dict[str, Any], kind: type[T]) -> T:
        try:
            return json_decoder(kind).decode(self._post(path, request))
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise BackendError(f"dstack returned an invalid response to {path}: {error}") from error

    def _post(self, path: str, request: dict[str, Any]) -> bytes:
        try:
            response = self._http.post(
                f"{self._url}/api/{path}",
                content=msgspec.json.encode(request),
                headers={
                    "authorization": f"Bearer {self._api_token}",
                    "content-type": "application/json",
                },
                timeout=REQUEST_TIMEOUT_S,
            )
        except (httpx.ConnectError, httpx.ConnectTimeout, httpx.InvalidURL) as error:
            raise RejectedError(f"Cannot connect to dstack at {self._url}: {error}") from error
        except httpx.HTTPError as error:
            raise BackendError(f"dstack at {self._url} did not respond: {error}") from error
        if response.is_success:
            return response.content
        raise self._build_error(response)

    def _build_error(self, response: httpx.Response) -> BackendError:
        message = f"dstack returned HTTP {response.status_code}"
        try:
            detail = json_decoder(_ErrorBody).decode(response.content).detail
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return BackendError(message)  # A proxy may have sent this after forwarding the request.
        details = detail if isinstance(detail, list) else [detail]
        reasons = [f"{each.loc[-1]}: {each.msg}" if each.loc else each.msg for each in details]
        message = self._redactor.redact(f"{message}: {'; '.join(reasons)}")[:500]
        if any(each.code == "resource_not_exists" for each in details):
            return _NotFoundError(message)
        return RejectedError(message) if response.is_client_error else BackendError(message)


def _get_secret_name(name: str) -> str:
    return f"ringrift_{name.replace('-', '_')}"


def _build_instance(run: _Run, now: float) -> Instance:
    """Convert a run. Like dstack, this counts billed time from the submission."""
    submission = run.latest_job_submission or _Submission()
    machine = submission.job_provisioning_data
    started_at, ends_at = to_unix_time(run.submitted_at), now
    state: InstanceState = "stopping" if run.status == "terminating" else "running"
    if run.status in FINISHED_STATUSES:
        finished_at = to_unix_time(submission.finished_at or run.last_processed_at)
        ends_at = started_at if machine is None else finished_at + TERMINATION_S
        state = "stopping" if machine is not None and now < ends_at else "ended"
    return Instance(
        name=run.run_spec.run_name,
        state=state,
        billed_s=max(0.0, min(now, ends_at) - started_at),
        # A run that finished without a machine cost nothing.
        price=machine.price if machine else 0.0 if state == "ended" else None,
        provider=machine and PROVIDER_NAMES.get(machine.backend, machine.backend),
        id=machine and machine.instance_id,
        detail=submission.termination_reason or run.status,
        is_provisioning=run.status in PROVISIONING_STATUSES,
    )
