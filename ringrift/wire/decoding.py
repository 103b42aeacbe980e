"""Thread-safe construction of msgspec decoders.

msgspec builds type information on first use. A second thread that reads it while it is incomplete
crashes the process with a segmentation fault. All runtime decoder creation and conversion must
therefore go through this module, which serializes them with a lock.
"""

from functools import cache
from threading import RLock
from typing import Any, overload

import msgspec

from ringrift.base.forking import hold_during_fork

_type_lock = RLock()  # Reentrant, because a type's validation may call `convert`.
hold_during_fork(_type_lock)


@overload
def json_decoder[T](kind: type[T], *, strict: bool = True) -> msgspec.json.Decoder[T]: ...
@overload
def json_decoder(kind: Any, *, strict: bool = True) -> msgspec.json.Decoder[Any]: ...
@cache
def json_decoder(kind: Any, *, strict: bool = True) -> msgspec.json.Decoder[Any]:
    """Return the cached JSON decoder for `kind`. Unless `strict`, numbers may be strings."""
    with _type_lock:
        return msgspec.json.Decoder(kind, strict=strict)


@overload
def msgpack_decoder[T](kind: type[T]) -> msgspec.msgpack.Decoder[T]: ...
@overload
def msgpack_decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]: ...
@cache
def msgpack_decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    """Return the cached MessagePack decoder for `kind`."""
    with _type_lock:
        return msgspec.msgpack.Decoder(kind)


@overload
def convert[T](
    value: object, kind: type[T], *, strict: bool = True, from_attributes: bool = False
) -> T: ...
@overload
def convert(
    value: object, kind: Any, *, strict: bool = True, from_attributes: bool = False
) -> Any: ...
def convert(value: object, kind: Any, *, strict: bool = True, from_attributes: bool = False) -> Any:
    """Convert `value` to `kind`. Raises `msgspec.ValidationError` if it is invalid."""
    with _type_lock:
        return msgspec.convert(value, kind, strict=strict, from_attributes=from_attributes)
