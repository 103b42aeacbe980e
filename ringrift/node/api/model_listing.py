"""Select the page of models that a `GET /models` request asks for."""

import re
from collections import Counter
from collections.abc import Iterator

from msgspec.structs import asdict, replace
from starlette.datastructures import QueryParams
from starlette.responses import Response

from ringrift.cluster.pipeline.models.ratings import add_age
from ringrift.engine.config import CONFIGS
from ringrift.node.api.listing import build_list_response, parse_flag, parse_limit
from ringrift.wire.http.requests import RequestError, parse_int_parameter
from ringrift.wire.views import ModelQuery, ModelsView, ModelView

_HASH_PREFIX = re.compile("[0-9a-f]{1,64}")


def parse_model_query(parameters: QueryParams) -> ModelQuery:
    """Parse the parameters of `GET /models`. Raises `RequestError`."""
    config = parameters.get("config")
    known = [each.name for each in CONFIGS]
    if config is not None and config not in known:
        raise RequestError(
            400, f"Unknown config {config[:40]!r}; expected one of {', '.join(known)}"
        )
    model = parameters.get("model")
    if model is not None and not _HASH_PREFIX.fullmatch(model):
        raise RequestError(
            400, f"Invalid model {model[:70]!r}: expected 1 to 64 lowercase hex digits"
        )
    before = parameters.getlist("before")
    return ModelQuery(
        config=config,
        model=model,
        before=parse_int_parameter(before, "before", default=None, low=1, high=2**53),
        limit=parse_limit(parameters),
        current=parse_flag(parameters, "current", default=False),
        details=parse_flag(parameters, "details", default=True),
    )


async def build_models_response(view: ModelsView, query: ModelQuery, now: float) -> Response:
    """Encode the part of a cached view that a query selects, with the ages at Unix time `now`."""
    elapsed_s = max(0.0, now - view.at)
    fields = asdict(replace(view, at=view.at + elapsed_s))
    del fields["models"]
    if query.config is not None:
        for name in ("baselines", "counts", "trends"):
            fields[name] = {key: it for key, it in fields[name].items() if key == query.config}
    models = (add_age(model, elapsed_s) for model in select_models(view, query))
    return await build_list_response(fields, "models", models)


def select_models(view: ModelsView, query: ModelQuery) -> Iterator[ModelView]:
    """Iterate over the models that a query selects, in the order of the view."""
    selected: list[ModelView] = []
    matched = Counter[str]()
    for model in reversed(view.models):
        if query.config is not None and model.config != query.config:
            continue
        is_on_page = (
            (query.limit is None or matched[model.config] < query.limit)
            and (query.before is None or model.generation < query.before)
            and (query.model is None or model.sha256.startswith(query.model))
        )
        if is_on_page:
            matched[model.config] += 1
        if is_on_page or (query.current and model.is_current):
            selected.append(model)
    return reversed(selected) if query.details else map(_drop_details, reversed(selected))


def _drop_details(model: ModelView) -> ModelView:
    verdict = None if model.verdict is None else replace(model.verdict, checks=())
    return replace(
        model,
        verdict=verdict,
        panel=None,
        evaluators=(),
        certificate=None,
        endorsement=None,
    )
