"""Complete a model's view with the evidence that is not, or not yet, in the list of models."""

import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.models.panel_views import build_verdict_panel_view
from ringrift.cluster.pipeline.models.verdict_views import add_verdict
from ringrift.cluster.state.evidence_files import decode_evidence_file
from ringrift.registry.errors import ModelUnavailableError
from ringrift.registry.registry import ModelRegistry
from ringrift.wire.views import ModelView

ENDORSEMENT_POLLS: Final = 10
POLL_INTERVAL_S: Final = 1.0
"""A voter endorses within a second, but a busy node's list of models can lag by several."""


def load_archived_details(registry: ModelRegistry, model: ModelView) -> ModelView:
    """Return an old model's view with the checks, panel and certificate from its evidence file.

    Raises:
        ModelUnavailableError: The file cannot be read.
    """
    if model.archived is None:
        return model
    file = model.archived.file
    try:
        verdict = decode_evidence_file(b"".join(registry.read_file(file)))[model.sha256]
    except (ModelUnavailableError, ValueError, KeyError) as error:
        raise ModelUnavailableError(
            f"Cannot read evidence file {file[:12]}, which holds the verdict of model "
            f"{model.sha256[:12]}: {error}"
        ) from error
    return replace(add_verdict(model, verdict), panel=build_verdict_panel_view(verdict, {}))


def obtain_certificate(
    registry: ModelRegistry, model: ModelView, sleep: Callable[[float], None] = time.sleep
) -> ModelView:
    """Return a model's view with its certificate, waiting briefly for a missing endorsement.

    Raises:
        ModelUnavailableError: The certificate is in an evidence file that cannot be read.
    """
    for _ in range(ENDORSEMENT_POLLS):
        if model.certificate is None or model.endorsement is not None or registry.stopped:
            break
        sleep(POLL_INTERVAL_S)
        model = registry.find(model.sha256, model.config)
    return load_archived_details(registry, model) if model.certified else model
