"""Resolve model references to verified local files."""

import logging
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Self

from ringrift import builtin
from ringrift.base.errors import UserError
from ringrift.base.paths import expand_home
from ringrift.base.versions import explain_unreadable
from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.registry.references import (
    SYNTAX,
    ModelReference,
    list_matches,
    parse_reference,
    select_model,
)
from ringrift.settings.location.paths import NodePaths
from ringrift.train.base.header import HeaderError
from ringrift.train.base.model_export import ModelFile, inspect_model_file
from ringrift.train.onnx.signature import explain_onnx_limits, is_onnx_name
from ringrift.wire.files import ShardQuery, ShardsView
from ringrift.wire.job import Recipe
from ringrift.wire.views import ModelQuery, ModelsView, ModelView, RatingView

if TYPE_CHECKING:
    from ringrift.client import Address
    from ringrift.registry.cache import ModelCache
    from ringrift.registry.sources import NodeSource

_logger = logging.getLogger("ringrift")


@dataclass(frozen=True, slots=True)
class ResolvedModel:
    """A verified model file on this machine.

    Attributes:
        path: The file's absolute path. Load it with `load_weights(path, config, sha256)`.
        sha256: The model's hash, which excludes the metadata that `models export` adds.
        config: The name of its game configuration.
        generation: Its generation, or None for a file without export metadata.
        rating: Its rating, or None if it is unrated or the rating is unknown.
    """

    path: Path
    sha256: str
    config: str
    generation: int | None
    rating: RatingView | None

    @property
    def is_builtin(self) -> bool:
        """Whether it is the model that ships with the package."""
        return self.path == builtin.get_model_path(self.config).resolve()

    @property
    def is_onnx(self) -> bool:
        """Whether it is an ONNX file, which can only play."""
        return is_onnx_name(self.path.name)

    @property
    def label(self) -> str:
        """A short description, such as "hex8_2p generation 12 (3fa9c2d1)"."""
        if self.is_builtin:
            return f"{self.config}:{builtin.NAME} ({self.sha256[:8]})"
        if self.generation is None:
            return f"{self.config} model {self.sha256[:8]}"
        return f"{self.config} generation {self.generation} ({self.sha256[:8]})"


class ModelRegistry:
    """Read-only access to a cluster's models and games. It is not thread-safe.

    If the local node is stopped, its data directory is read instead. Methods raise
    `ModelReferenceError` for invalid input and `ModelUnavailableError` for other failures.

    Args:
        addresses: Returns the node addresses to try. It is not called to resolve a file.
        cache: The download cache. The default is in the user's cache directory.
        on_stopped: Called with the data directory when a stopped node has been read.
        warn: Receives a message for each failover, and if the certificate cannot be renewed.
        failover: Also try the addresses that are saved later, even if only one is known now.
    """

    def __init__(
        self,
        addresses: Callable[[], Sequence[Address]],
        cache: ModelCache | None = None,
        on_stopped: Callable[[Path], None] = lambda data: None,
        warn: Callable[[str], None] = _logger.warning,
        *,
        failover: bool = False,
    ) -> None:
        self._failover = failover
        self._addresses = addresses
        self._cache = cache
        self._on_stopped = on_stopped
        self._warn = warn
        self._is_used = False

    @classmethod
    def locate(
        cls,
        data: str | os.PathLike[str] | None = None,
        url: str | None = None,
        profile: str = "laptop",
    ) -> Self:
        """Select a node like the command-line options `--data`, `--url` and `--profile`."""

        def list_addresses() -> list[Address]:
            from ringrift.registry.connection.addresses import locate_addresses

            directory = None if data is None else Path(data)
            try:
                return locate_addresses(profile, directory, url, _logger.warning)
            except UserError as error:
                raise ModelReferenceError(str(error)) from error

        return cls(list_addresses, failover=url is None)

    @classmethod
    def for_directory(cls, data: Path) -> Self:
        """Select a data directory's node, also if its path is too long for a socket."""
        return cls(lambda: [NodePaths(data).socket])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection to the node, if there is one."""
        if self._is_used:
            self._source.close()

    @property
    def stopped(self) -> bool:
        """Whether the latest result came from the data directory of a stopped node."""
        return self._is_used and self._source.stopped is not None

    def list_models(self, query: ModelQuery | None = None) -> ModelsView:
        """Return models, oldest first within each game configuration.

        Args:
            query: The models to select, by default all. A stopped node may return more.
        """
        return self._source.list_models(query, live_only=False)

    def list_shards(self, query: ShardQuery) -> ShardsView:
        """Return one page of the shards that match a query, newest first."""
        return self._source.list_shards(query)

    def find(
        self,
        reference: str | os.PathLike[str] | ModelReference,
        config: str | None = None,
        *,
        live_only: bool = False,
    ) -> ModelView:
        """Look up a model in the cluster without downloading it. A file is matched by its hash.

        With `live_only`, a stopped node raises `ModelUnavailableError`.
        """
        parsed = _to_reference(reference, config)
        if not parsed.is_file:
            view = self._source.list_models(_build_query(parsed), live_only=live_only)
            try:
                return select_model(parsed, view.models)
            except ModelReferenceError:
                # The error suggests alternatives, which requires the other models.
                return select_model(parsed, self._source.list_models(live_only=live_only).models)
        file = read_model_file(parsed)
        sha256 = file.sha256
        for model in self._source.list_models(ModelQuery(model=sha256), live_only=live_only).models:
            if model.sha256 == sha256:
                return model
        if parsed.kind == "builtin":
            raise ModelReferenceError(builtin.explain_missing_import(file.config))
        raise ModelReferenceError(
            f"{parsed.value} (model {sha256[:8]}) is not in this cluster. Add it with "
            "`ringrift import`."
        )

    def find_all(
        self, reference: ModelReference, *, live_only: bool = False
    ) -> dict[str, ModelView]:
        """Look up a keyword such as `champion` in each game configuration that has such a model."""
        models = self._source.list_models(_build_query(reference), live_only=live_only).models
        eligible = [model for model in models if reference.config in (None, model.config)]
        return {model.config: model for model in list_matches(reference, eligible)}

    def resolve(
        self, reference: str | os.PathLike[str] | ModelReference, config: str | None = None
    ) -> ResolvedModel:
        """Return a verified local file for a reference, downloading it if necessary.

        Args:
            reference: `[CONFIG:]MODEL`, as described in `references`. A `Path` is always a file.
            config: The game configuration. It may be omitted if only one model matches.
        """
        parsed = _to_reference(reference, config)
        if parsed.kind == "path" and is_onnx_name(parsed.value):
            return _resolve_onnx(parsed)
        if parsed.is_file:
            file = read_model_file(parsed)
            generation = None if file.export is None else file.export.generation
            rating = None if file.export is None else file.export.rating
            return ResolvedModel(file.path, file.sha256, file.config, generation, rating)
        model = self.find(parsed)
        rating = None if model.rating.elo is None else model.rating
        path = self._obtain_file(model.sha256)
        return ResolvedModel(path, model.sha256, model.config, model.generation, rating)

    def read_local_recipe(self, sha256: str) -> Recipe | None:
        """Return a model's recipe, if it has one and the local node stores its file."""
        with suppress(OSError, HeaderError):
            if (path := self._source.find_local_file(sha256)) is not None:
                return inspect_model_file(path).recipe
        return None

    def read_file(self, sha256: str) -> Iterator[bytes]:
        """Yield a listed model or shard in chunks, bypassing the cache.

        The content is verified only once the iterator has finished without an error.
        """
        from ringrift.node.data.blobs import read_blocks

        if (path := self._source.find_local_file(sha256)) is None:
            yield from self._source.download(sha256)
            return
        try:
            yield from read_blocks(path)
        except OSError as error:
            raise ModelUnavailableError(f"{path} cannot be read ({error.strerror}).") from error

    def _obtain_file(self, sha256: str) -> Path:
        from ringrift.node.data.blobs import is_sha256
        from ringrift.registry.cache import ModelCache

        if not is_sha256(sha256):  # It becomes part of a path.
            raise ModelUnavailableError(f"The node listed an invalid model hash {sha256[:80]!r}.")
        if (path := self._source.find_local_file(sha256)) is not None:
            return path
        return (self._cache or ModelCache()).obtain(sha256, partial(self._source.download, sha256))

    @cached_property
    def _source(self) -> NodeSource:
        from ringrift.registry.sources import NodeSource  # A path reference needs no HTTP client.

        source = NodeSource(
            self._addresses(), self._on_stopped, self._warn, failover=self._failover
        )
        self._is_used = True
        return source


def read_model_file(reference: ModelReference) -> ModelFile:
    """Identify and verify the file that a reference names. Raises `ModelReferenceError`."""
    name = reference.value
    if reference.kind == "builtin":
        name = str(builtin.get_model_path(reference.config or builtin.DEFAULT_CONFIG))
    if is_onnx_name(name):
        raise ModelReferenceError(explain_onnx_limits(name))
    try:
        file = inspect_model_file(Path(expand_home(name)))
    except OSError as error:
        if isinstance(error, FileNotFoundError) and not {"/", "."} & set(name):
            raise ModelReferenceError(f"Invalid model {name!r}: expected {SYNTAX}.") from error
        raise ModelReferenceError(f"{name} cannot be read ({error.strerror}).") from error
    except HeaderError as error:
        message = f"{name} is not a ringrift weights file ({error})."
        raise ModelReferenceError(explain_unreadable(name, error, message)) from error
    if reference.config not in (None, file.config):
        raise ModelReferenceError(f"{name} is a model for {file.config}, not {reference.config}.")
    return file


def _resolve_onnx(reference: ModelReference) -> ResolvedModel:
    from ringrift.train.onnx.session import OnnxError, OnnxNetwork

    name = reference.value
    try:
        path = Path(expand_home(name))
        network = OnnxNetwork.read(path)
    except (OnnxError, OSError) as error:
        raise ModelReferenceError(str(error)) from error
    config = network.config.name
    if reference.config not in (None, config):
        raise ModelReferenceError(f"{name} is a model for {config}, not {reference.config}.")
    # A link keeps its own name, whose suffix identifies the format.
    return ResolvedModel(path.absolute(), network.sha256, config, None, None)


def _build_query(reference: ModelReference) -> ModelQuery:
    """Return a small query that includes every model that a reference could match."""
    if reference.kind == "hash":
        return ModelQuery(model=reference.value)
    if reference.kind == "generation":
        return ModelQuery(before=int(reference.value) + 1, limit=1)
    return ModelQuery(limit=1, current=True)


def _to_reference(
    reference: str | os.PathLike[str] | ModelReference, config: str | None
) -> ModelReference:
    if isinstance(reference, ModelReference):
        return reference
    if isinstance(reference, str):
        return parse_reference(reference, config)
    # The "./" prefix stops a file named "champion" or "12" from being parsed as anything else.
    parsed = parse_reference(f"./{os.fspath(reference)}", config)
    return ModelReference("path", os.fspath(reference), parsed.config)
