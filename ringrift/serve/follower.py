"""Load the served models, and replace them after promotions and rollbacks."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import structlog

from ringrift.registry import (
    ModelError,
    ModelReference,
    ModelReferenceError,
    ModelRegistry,
    ResolvedModel,
    parse_reference,
)
from ringrift.serve.messages import ModelIdentity, ModelStatus
from ringrift.serve.moves import ServedModel

if TYPE_CHECKING:
    from ringrift.player.model import Model

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")

_MOVING_KINDS = ("champion", "latest")


@dataclass(slots=True)
class _Subscription:
    """A reference that is pinned to one game configuration."""

    text: str
    reference: ModelReference
    first: ResolvedModel
    error: str | None = None
    unusable: tuple[str, str] | None = None  # the hash and error of the last model that failed


class ModelFollower:
    """Keeps one loaded model per game configuration.

    `load_all` and `refresh` block, and must be called from one thread at a time. Other threads may
    read `models` at any time, because an update replaces the whole mapping.

    Args:
        registry: The source of models.
        references: The models to serve. They are resolved and downloaded immediately.
        config: The game configuration of all references, if specified separately.
        load: Loads a model file, or raises `ModelError`.

    Raises:
        ModelError: A reference cannot be resolved, or two are for the same configuration.
    """

    def __init__(
        self,
        registry: ModelRegistry,
        references: Sequence[str],
        config: str | None,
        load: Callable[[ResolvedModel], "Model"],
    ) -> None:
        self._registry, self._load = registry, load
        self._subscriptions: dict[str, _Subscription] = {}
        self.models: Mapping[str, ServedModel] = {}
        for text in references:
            first = registry.resolve(text, config)
            if other := self._subscriptions.get(first.config):
                raise ModelReferenceError(
                    f"{other.text} and {text} are both for {first.config}: expected one model per "
                    "game configuration. Start a second server on another port."
                )
            pinned = parse_reference(text, first.config)
            self._subscriptions[first.config] = _Subscription(text, pinned, first)

    def describe(self) -> tuple[ModelStatus, ...]:
        """Return each reference's current model and error."""
        identities = {config: served.identity for config, served in self.models.items()}
        return tuple(
            ModelStatus(subscription.text, identities.get(config), subscription.error)
            for config, subscription in self._subscriptions.items()
        )

    def load_all(self) -> None:
        """Load the initial models. Raises `ModelError`."""
        self.models = {
            config: self._load_served(each.first) for config, each in self._subscriptions.items()
        }

    def refresh(self) -> None:
        """Switch to any new champions. After a failure, the previous model remains in use."""
        for config, subscription in self._subscriptions.items():
            if subscription.reference.kind not in _MOVING_KINDS:
                continue
            error = None
            try:
                self._update(config, subscription)
            except ModelError as failure:
                error = str(failure)
            if error is not None and error != subscription.error:
                log.warning("cannot update; keeping the current model", config=config, reason=error)
            elif error is None and subscription.error is not None:
                log.info("updates resumed", config=config)
            subscription.error = error

    def _update(self, config: str, subscription: _Subscription) -> None:
        # A stopped node's data directory can be older than its last response.
        sha256 = self._registry.find(subscription.reference, live_only=True).sha256
        if sha256 == self.models[config].identity.sha256:
            return
        if subscription.unusable is not None and subscription.unusable[0] == sha256:
            raise ModelReferenceError(subscription.unusable[1])
        resolved = self._registry.resolve(sha256, config)
        try:
            self.models = {**self.models, config: self._load_served(resolved)}
        except ModelReferenceError as error:
            # A file that the node deleted in the meantime may be obtained again.
            subscription.unusable = (sha256, str(error)) if resolved.path.exists() else None
            raise

    def _load_served(self, resolved: ResolvedModel) -> ServedModel:
        model = self._load(resolved)
        log.info("loaded model", model=resolved.label)
        identity = ModelIdentity(resolved.config, resolved.sha256, resolved.generation)
        return ServedModel(model, identity)
