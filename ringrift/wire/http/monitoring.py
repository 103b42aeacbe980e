"""The metric definitions and probe responses that all HTTP servers have in common."""

from dataclasses import dataclass

from starlette.responses import Response

from ringrift.wire.http.requests import json_response


@dataclass(frozen=True, slots=True)
class MetricSpec:
    """The definition of a metric. A counter is exported with the suffix `_total`."""

    description: str
    labels: tuple[str, ...] = ()
    is_counter: bool = False


CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


def build_probe_response(probe: str, reason: str) -> Response:
    """Respond with 200 if `reason` is the name of the probe, and with 503 otherwise."""
    passed = reason == probe
    return json_response({probe: passed, "reason": reason}, 200 if passed else 503)
