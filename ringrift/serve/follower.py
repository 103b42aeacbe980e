"""Select a model for each game configuration, and replace it after promotions and rollbacks."""

import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import structlog

from ringrift.base.backoff import compute_backoff_s
from ringrift.engine.config import CONFIGS
from ringrift.player.speed import describe_slow_levels, estimate_simulation_s
from ringrift.registry.errors import ModelError, ModelReferenceError, ModelUnavailableError
from ringrift.registry.references import parse_reference
from ringrift.registry.registry import ModelRegistry, ResolvedModel
from ringrift.serve.messages import ModelIdentity, ModelStatus
from ringrift.wire.views import ModelView

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")

_MOVING_KINDS = ("champion", "cpu-champion", "latest")
MAX_INITIAL_ATTEMPTS = 3
FIRST_RETRY_DELAY_S = 5.0
MAX_RETRY_DELAY_S = 600.0
"""Long, because a model that crashes its worker delays moves until that has restarted."""

Load = Callable[[ResolvedModel], None]
"""Makes a model the one that answers requests.

It raises `ModelUnavailableError` if a worker failed, and another `ModelError` for a bad model.
"""


@dataclass(frozen=True, slots=True)
class _LoadFailure:
    """The consecutive failures of one model. `retry_at` is infinite if the model is unusable."""

    reference: str
    error: str
    count: int
    retry_at: float


@dataclass(slots=True)
class _Subscription:
    """The model of one game configuration.

    Attributes:
        text: The reference that selected `model`.
        follows: The reference that replaces the model, such as `champion`, as it was written.
        fallback: The reference that applies while `follows` matches no model.
        error: Why the latest update failed.
        failure: The last model that failed to load.
        is_behind: Whether the cluster last listed another model than `model`.
    """

    text: str
    model: ResolvedModel
    follows: str | None = None
    fallback: str | None = None
    error: str | None = None
    failure: _LoadFailure | None = None
    is_behind: bool = False

    @property
    def is_stale(self) -> bool:
        return self.is_behind or self.error is not None


class ModelFollower:
    """Keeps one model per game configuration.

    A plain `champion`, `cpu-champion` or `latest` covers each configuration that has such a model,
    and a plain `builtin` covers all the others. Any other reference takes precedence.

    `load_all` and `refresh` block, and must be called from one thread at a time.

    Args:
        registry: The source of models.
        references: The models to serve. They are resolved and downloaded immediately.
        config: The game configuration of all references, if specified separately.
        clock: Times the retries.
        cpu_limit_s: If models run on the CPU, the time limit for which they must be fast enough.

    Raises:
        ModelError: A reference cannot be resolved, or two are for the same configuration.
    """

    def __init__(
        self,
        registry: ModelRegistry,
        references: Sequence[str],
        config: str | None,
        clock: Callable[[], float] = time.monotonic,
        cpu_limit_s: float | None = None,
    ) -> None:
        self._cpu_limit_s = cpu_limit_s
        self._clock = clock
        self._registry = registry
        self._subscriptions: dict[str, _Subscription] = {}
        self._is_loaded = False
        parsed = {text: parse_reference(text) for text in references}
        plain = [text for text, each in parsed.items() if each.config is None]
        moving = [text for text in plain if parsed[text].kind in _MOVING_KINDS]
        fallback = next((text for text in plain if parsed[text].kind == "builtin"), None)
        if len(moving) > 1:
            raise ModelReferenceError(
                f"Cannot serve both {moving[0]} and {moving[1]} for every game configuration. "
                f"Name one configuration, as in hex8_2p:{moving[1]}."
            )
        for text in references:
            if text not in (*moving, fallback):
                self._subscribe(text, config)
        follows = moving[0] if moving else None
        if fallback is not None:
            self._subscribe_rest(fallback, follows, config)
        elif follows is not None:
            views = registry.find_all(parse_reference(follows, config))
            if not views:
                registry.find(follows, config)  # This explains why there is none.
            for name in sorted(views.keys() - self._subscriptions.keys()):
                self._subscribe(follows, name)

    @property
    def configs(self) -> tuple[str, ...]:
        """The game configurations that are served."""
        return tuple(self._subscriptions)

    def describe(self) -> tuple[ModelStatus, ...]:
        """Return each game configuration's current model and error."""
        return tuple(
            ModelStatus(
                each.text,
                identify(each.model) if self._is_loaded else None,
                each.error,
                each.is_stale,
            )
            for each in self._subscriptions.values()
        )

    def load_all(self, load: Load) -> None:
        """Load the initial models. Raises `ModelError`."""
        for subscription in self._subscriptions.values():
            _load_initial_model(subscription.model, load)
            self._log_loaded(subscription.model)
        self._is_loaded = True

    def refresh(self, load: Load) -> None:
        """Switch to any new champions. After a failure, the previous model remains in use."""
        listings: dict[str, dict[str, ModelView] | ModelError] = {}
        changed: dict[str | None, list[str]] = {}
        for config, subscription in self._subscriptions.items():
            if subscription.follows is None:
                continue
            kind = parse_reference(subscription.follows).kind
            if kind not in listings:
                listings[kind] = self._list_live_models(kind)
            error = self._update(subscription, listings[kind], load)
            if error != subscription.error:
                changed.setdefault(error, []).append(config)
            subscription.error = error
        for error, configs in changed.items():
            if error is None:
                log.info("updates resumed", configs=configs)
            else:
                log.warning(
                    "cannot update; keeping the current model", configs=configs, reason=error
                )

    def _subscribe(self, text: str, config: str | None) -> None:
        model = self._registry.resolve(text, config)
        if other := self._subscriptions.get(model.config):
            raise ModelReferenceError(
                f"{other.text} and {text} are both for {model.config}: expected one model per "
                "game configuration. Start a second server on another port."
            )
        is_moving = parse_reference(text).kind in _MOVING_KINDS
        self._subscriptions[model.config] = _Subscription(text, model, text if is_moving else None)

    def _subscribe_rest(self, fallback: str, follows: str | None, config: str | None) -> None:
        """Serve each remaining configuration, with `fallback` while `follows` has no model."""
        views: dict[str, ModelView] = {}
        if follows is not None:
            with suppress(ModelError):  # The first refresh reports it.
                views = self._registry.find_all(parse_reference(follows, config))
        only = parse_reference(fallback, config).config
        for name in (each.name for each in CONFIGS):
            if name not in self._subscriptions and only in (None, name):
                self._subscribe(follows if follows and name in views else fallback, name)
                self._subscriptions[name].follows = follows
                self._subscriptions[name].fallback = fallback

    def _list_live_models(self, kind: str) -> dict[str, ModelView] | ModelError:
        try:
            # A stopped node's data directory can be older than its last response.
            return self._registry.find_all(parse_reference(kind), live_only=True)
        except ModelError as error:
            return error

    def _update(
        self, subscription: _Subscription, listing: dict[str, ModelView] | ModelError, load: Load
    ) -> str | None:
        """Switch to the listed model if it is new. Return the error if that fails."""
        current, follows = subscription.model, subscription.follows
        assert follows is not None
        if isinstance(listing, ModelError):
            return str(listing)
        if (listed := listing.get(current.config)) is not None:
            text = follows
            wanted = listed.sha256
        elif subscription.fallback is not None:
            text = wanted = subscription.fallback
        else:
            return f"The cluster no longer has a model that matches {follows}."
        subscription.is_behind = wanted not in (current.sha256, subscription.text)
        if not subscription.is_behind:
            return None
        failure = subscription.failure
        if failure is not None and failure.reference != wanted:
            failure = None
        if failure is not None and self._clock() < failure.retry_at:
            return failure.error
        try:
            model = self._registry.resolve(wanted, current.config)
        except ModelError as error:
            return str(error)
        try:
            load(model)
        except ModelError as error:
            subscription.failure = self._record_failure(wanted, model, error, failure)
            return str(error)
        self._log_loaded(model)
        subscription.text = text
        subscription.model = model
        subscription.failure = None
        subscription.is_behind = False
        return None

    def _log_loaded(self, model: ResolvedModel) -> None:
        log.info("loaded model", model=model.label)
        if self._cpu_limit_s is None:
            return
        with suppress(OSError):  # The node may have deleted the file since the workers read it.
            simulation_s = estimate_simulation_s(model.path, model.config)
            if slow := describe_slow_levels(simulation_s, model.config, self._cpu_limit_s):
                fix = "serve cpu-champion, or pass --device cuda"
                log.warning(f"the model is {slow}", model=model.label, fix=fix)

    def _record_failure(
        self, reference: str, model: ResolvedModel, error: ModelError, previous: _LoadFailure | None
    ) -> _LoadFailure:
        count = 1 if previous is None else previous.count + 1
        # A file that the node deleted in the meantime may be obtained again.
        may_recover = isinstance(error, ModelUnavailableError) or not model.path.exists()
        delay_s = compute_backoff_s(count, FIRST_RETRY_DELAY_S, MAX_RETRY_DELAY_S)
        retry_at = self._clock() + delay_s if may_recover else math.inf
        return _LoadFailure(reference, str(error), count, retry_at)


def _load_initial_model(model: ResolvedModel, load: Load) -> None:
    """Load a model, and retry if its worker fails. The pool spaces the workers' restarts."""
    for _ in range(MAX_INITIAL_ATTEMPTS - 1):
        try:
            return load(model)
        except ModelUnavailableError as error:
            log.warning("cannot load a model; retrying", reason=str(error))
    return load(model)


def identify(model: ResolvedModel) -> ModelIdentity:
    return ModelIdentity(model.config, model.sha256, model.generation)
