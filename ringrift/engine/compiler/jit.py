"""Compile kernels with numba and cache the machine code on disk.

numba's own cache checks only the file that defines a function, so cached code silently goes stale
when a callee in another file changes. Each cache directory is therefore named after a digest of the
compiler and of every source file that a kernel can call (see `KERNEL_PACKAGES`).
The digest excludes absolute paths and identifies the CPU only by its level (x86-64-v2 to v4) and
by VNNI, so checkouts and machines that share a home directory also share compiled code.

See docs/internals/kernels.md for how to write and debug a kernel.
"""

import hashlib
import os
import sys
from collections.abc import Callable, Collection
from functools import cache
from pathlib import Path
from typing import Any, cast, get_origin

import llvmlite.binding as llvm
import numba
import numpy as np
from numba.core import caching
from numba.core import config as numba_config
from numba.core.compiler_lock import global_compiler_lock
from numba.core.runtime.nrt import rtsys
from numpy.typing import NDArray

from ringrift.base.caches import CacheError, cache_directory, can_write
from ringrift.base.forking import hold_during_fork
from ringrift.engine.compiler.by_address import register_by_address
from ringrift.engine.compiler.kernel_cache import KernelFiles
from ringrift.engine.compiler.linking import Kernel, Routine, load_objects
from ringrift.engine.compiler.mode import uses_stock_numba

ENGINE_FOLDER = Path(__file__).parents[1]

COMPILED_FOLDER = ENGINE_FOLDER.parent / "compiled"
"""Precompiled kernels shipped in a wheel, laid out like the cache. Absent in a checkout."""

_TRAIN_FOLDER = ENGINE_FOLDER.parent / "train"
KERNEL_PACKAGES: dict[Path, tuple[Path, ...]] = {
    _TRAIN_FOLDER / "search": (),
    _TRAIN_FOLDER / "lookahead": (),
    _TRAIN_FOLDER / "cpu": (_TRAIN_FOLDER / "lookahead",),
    _TRAIN_FOLDER / "data/kernels": (),
    _TRAIN_FOLDER / "tactics": (),
    _TRAIN_FOLDER / "inference/kernels": (
        _TRAIN_FOLDER / "search",
        _TRAIN_FOLDER / "lookahead",
        _TRAIN_FOLDER / "cpu",
    ),
}
"""Each package with kernels, and the packages besides the engine whose kernels it calls."""

# No kernel imports these files, so editing them must not invalidate the cache.
NOT_COMPILED = frozenset(
    {
        "bench.py",
        "board_sizes.py",
        "compiler/kernel_cache.py",
        "compiler/mode.py",
        "game.py",
        "notation.py",
        "trace.py",
        "verify.py",
    }
)

# Row entries are int16, and int() does not widen them in compiled code, so passing one to a kernel
# would compile a second specialization. Without JIT, this cast prevents int16 overflow.
int64 = cast(Callable[[Any], int], np.int64)

# numba checks each signed index for a negative value, which is a fifth of the work in a tight loop.
uint64 = cast(Callable[[Any], int], np.uint64)


# ringrift must never set NUMBA_CACHE_DIR itself: a subprocess would treat the value as a user
# override and recompile every kernel.
_USER_CACHE_DIR = os.environ.get("NUMBA_CACHE_DIR")
_USES_STOCK_NUMBA = uses_stock_numba(os.environ)

hold_during_fork(cast(Any, global_compiler_lock))


def cache_root() -> Path:
    """Return the directory that compiled kernels are written to.

    Raises:
        CacheError: No writable directory is available.
    """
    return cache_roots()[0]


def cache_roots() -> tuple[Path, ...]:
    """Return the directories that kernels are loaded from. Only the first is written to."""
    if not _USER_CACHE_DIR:
        return cache_directory() / "ringrift" / "numba", COMPILED_FOLDER
    if not can_write(Path(_USER_CACHE_DIR).absolute()):
        raise CacheError(
            f"Cannot write to NUMBA_CACHE_DIR ({_USER_CACHE_DIR}). Set it to a writable directory."
        )
    return Path(_USER_CACHE_DIR), COMPILED_FOLDER


# Each of the hundreds of kernels needs them on import, and finding them takes system calls.
_find_roots_once = cache(cache_roots)


_LEVELS = {
    "x86-64-v4": "avx512f avx512bw avx512cd avx512dq avx512vl",
    "x86-64-v3": "avx2 bmi bmi2 f16c fma lzcnt movbe",
    "x86-64-v2": "cx16 popcnt sahf sse4.2 ssse3",
}
"""The CPU features that each x86-64 level requires in addition to the lower levels."""
_VNNI_BY_LEVEL = {"x86-64-v4": "avx512vnni", "x86-64-v3": "avxvnni"}
"""The 8-bit dot products that a CPU of each level may have."""


def detect_x86_level(features: Collection[str]) -> str | None:
    """Return the highest x86-64 level that these CPU features satisfy, or None."""
    reached = None
    for level in reversed(_LEVELS):
        if not set(_LEVELS[level].split()) <= set(features):
            break
        reached = level
    return reached


def _configure_cpu_target() -> str:
    """Target the host's x86-64 level unless the user set a CPU, and return the target's name."""
    config = cast(Any, numba_config)
    if config.CPU_NAME is None:
        host_features = [
            name for name, enabled in cast(Any, llvm).get_host_cpu_features().items() if enabled
        ]
        level = detect_x86_level(host_features)
        if level is None:
            return str(cast(Any, llvm).get_host_cpu_name())
        vnni = _VNNI_BY_LEVEL.get(level)
        config.CPU_NAME = level
        config.CPU_FEATURES = f"+{vnni}" if vnni in host_features else ""
    return f"{config.CPU_NAME}{config.CPU_FEATURES}"


def _list_target_features() -> frozenset[str]:
    """Return the CPU features that kernels may use, once the target has been configured."""
    config = cast(Any, numba_config)
    listed = config.CPU_FEATURES
    if listed is None:
        listed = cast(Any, llvm).get_host_cpu_features().flatten()
    features = {each[1:] for each in listed.split(",") if each.startswith("+")}
    levels = list(_LEVELS)
    if config.CPU_NAME in levels:
        for level in levels[levels.index(config.CPU_NAME) :]:
            features.update(_LEVELS[level].split())
    return frozenset(features)


def _describe_compiler() -> str:
    parts = [f"python {sys.version_info[:2]} numba {numba.__version__}", _configure_cpu_target()]
    if _USES_STOCK_NUMBA:
        parts.append("stock")
    if cast(Any, numba_config).BOUNDSCHECK:
        parts.append("boundscheck")
    return " ".join(parts)


COMPILER = _describe_compiler()
"""The compiler's versions, options and CPU target. Cached code is valid only for an exact match."""
TARGET_FEATURES = _list_target_features()


@cache
def sources_digest(*folders: Path) -> str:
    """Return the SHA-256 hex digest of the names and contents of Python files in `folders`."""
    digest = hashlib.sha256()
    for folder in folders:
        for path in sorted(folder.rglob("*.py")):
            relative = path.relative_to(folder)
            if folder == ENGINE_FOLDER and relative.as_posix() in NOT_COMPILED:
                continue
            digest.update(relative.as_posix().encode() + b"\0")
            digest.update(path.read_bytes() + b"\0")
    return digest.hexdigest()


@cache
def _compute_cache_key(source: Path = ENGINE_FOLDER) -> str:
    """Return the cache directory name for kernels defined in the directory `source`."""
    callees = KERNEL_PACKAGES.get(source, ())
    extra = () if source.is_relative_to(ENGINE_FOLDER) else (source, *callees)
    digest = hashlib.sha256(f"{COMPILER} {sources_digest(ENGINE_FOLDER, *extra)}".encode())
    return digest.hexdigest()


def has_cached_kernels() -> bool:
    """Return whether a kernel cache exists for the current engine sources."""
    return any(os.access(root / _compute_cache_key(), os.R_OK) for root in cache_roots())


class _DigestCacheLocator(cast(Any, caching)._CacheLocator):
    """A numba cache locator that uses the source digest, not timestamps, for invalidation."""

    def __init__(self, folder: Path, line: int) -> None:
        self._folder, self._line = folder, line

    @classmethod
    def from_function(cls, function: Any, source: str) -> _DigestCacheLocator:
        package = Path(source).parent
        folder = _find_roots_once()[0] / _compute_cache_key(package) / package.name
        return cls(folder, function.__code__.co_firstlineno)

    def get_cache_path(self) -> str:
        return str(self._folder)

    def ensure_cache_path(self) -> None:
        """Do nothing: `KernelFiles.save` creates the directory and handles errors."""

    def get_source_stamp(self) -> str:
        return ""

    def get_disambiguator(self) -> str:
        return str(self._line)


class _StockCacheImpl(cast(Any, caching).CompileResultCacheImpl):
    """The cache entry of a kernel that contains the code of all its callees."""

    _locator_classes = (_DigestCacheLocator,)


class _LinkedCacheImpl(_StockCacheImpl):
    """The cache entry of a kernel that Python calls, which includes the routines that it needs."""

    def reduce(self, cres: Any) -> Any:
        return cres.library.objects, cres._reduce()

    def rebuild(self, target_context: Any, payload: Any) -> Any:
        objects, result = payload
        load_objects(target_context.codegen(), objects)
        return super().rebuild(target_context, result)  # pyright: ignore


class _SharedCache(cast(Any, caching).FunctionCache):
    """A kernel's cached machine code, shared between processes and verified before loading."""

    _impl_class = _StockCacheImpl if _USES_STOCK_NUMBA else _LinkedCacheImpl

    def __init__(self, function: Any) -> None:
        super().__init__(function)  # pyright: ignore[reportUnknownMemberType]
        folder = Path(*Path(self.cache_path).parts[-2:])
        dumps, trace = cast(Any, caching).dumps, cast(Any, caching)._cache_log
        self._sources = [
            KernelFiles(root / folder, self._impl.filename_base, dumps, trace)
            for root in _find_roots_once()
        ]
        self._cache_file = self._sources[0]

    def load_routine(self, kinds: tuple[Any, ...], target: Any) -> Routine | None:
        """Return the cached routine for these argument types, or None."""
        return self._load(self._index_key(("routine", kinds), target))

    def save_routine(self, kinds: tuple[Any, ...], target: Any, routine: Routine) -> None:
        """Add the routine for these argument types to the cache."""
        self._cache_file.save(self._index_key(("routine", kinds), target), routine)

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        if _USES_STOCK_NUMBA:
            return super().load_overload(sig, target_context)  # pyright: ignore
        # numba would import all its code generators here, but machine code needs only the runtime.
        cast(Any, rtsys).initialize(target_context)
        with self._guard_against_spurious_io_errors():
            return self._load_overload(sig, target_context)

    def _load_overload(self, sig: Any, target_context: Any) -> Any:
        code = self._load(self._index_key(sig, target_context.codegen()))
        return None if code is None else self._impl.rebuild(target_context, code)

    def _load(self, key: Any) -> Any:
        for source in self._sources:
            if (code := source.load(key)) is not None:
                return code
        return None


def kernel[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Decorate `function` to be compiled on first call, cached on disk and run without the GIL."""
    return _create_kernel(function, inline=False)


def inline_kernel[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Like `kernel`, but other kernels always inline `function`.

    A call saves registers and loads array descriptors again, which can cost more than the body of
    a function in an inner loop. Each caller compiles the body again, so use this only there.
    """
    return _create_kernel(function, inline=True)


def _create_kernel[**P, R](function: Callable[P, R], *, inline: bool) -> Callable[P, R]:
    by_pointer = [register_by_address(kind) for kind in function.__annotations__.values()]
    if any(by_pointer) and get_origin(function.__annotations__.get("return")) is NDArray:
        raise TypeError(
            f"{function.__qualname__} cannot return an array: "
            "it may borrow memory from a NamedTuple argument"
        )
    if cast(Any, numba_config).DISABLE_JIT:
        return function
    if _USES_STOCK_NUMBA:
        dispatcher = cast(Any, numba).njit(nogil=True)(function)
        dispatcher._cache = _SharedCache(function)
        return dispatcher
    return cast(Callable[P, R], Kernel(function, _SharedCache(function), inline=inline))


@kernel
def copy(source: NDArray[Any], target: NDArray[Any]) -> None:
    """Copy `source` into `target`, which must have the same length.

    This is equivalent to `target[:] = source`, but numba spends six seconds per process compiling
    that statement's shape-mismatch error message.
    """
    for i in range(target.shape[0]):
        target[i] = source[i]


@kernel
def clear(array: NDArray[Any]) -> None:
    """Set a contiguous array to 0. This compiles to `memset`, which `fill` does not."""
    flat = array.reshape(array.size)
    for i in range(len(flat)):
        flat[i] = 0
