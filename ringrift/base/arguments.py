"""Convert the arguments of the public Python API to their annotated types.

NumPy scalars become Python's, strings become paths, and iterables become tuples. A class with
`parse` and `name`, such as `Config`, is interchangeable with its name. Structs are converted field
by field when they are passed, so that decoding them stays fast.
"""

import inspect
import operator
import os
import reprlib
from annotationlib import Format
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, wraps
from pathlib import Path
from types import NoneType
from typing import Any, Final, Union, cast, get_args, get_origin, get_type_hints

import msgspec

from ringrift.base.paths import expand_home

_COLLECTIONS: Final = (tuple, Sequence, Collection, Iterable)
_DESCRIPTIONS: Final[dict[object, str]] = {
    int: "an integer",
    float: "a number",
    str: "a string",
    Path: "a path",
    NoneType: "None",
    Mapping: "a mapping",
    **dict.fromkeys(_COLLECTIONS, "an iterable"),
}
"""The types that are enforced. A parameter of any other type receives what the caller passed."""


def convert_arguments[F: Callable[..., Any]](target: F) -> F:
    """Decorate a function, or a class's constructor and public methods.

    The decorated functions raise `TypeError` for an argument that cannot be converted.
    """
    if not inspect.isclass(target):
        return cast(F, _wrap(target))
    for name, member in list(vars(target).items()):
        if name.startswith("_") and name != "__init__":
            continue
        if isinstance(member, classmethod | staticmethod):
            method = cast(Any, member)
            setattr(target, name, type(method)(_wrap(method.__func__)))
        elif inspect.isfunction(member):
            setattr(target, name, _wrap(member))
    return cast(F, target)


def _wrap(function: Callable[..., Any]) -> Callable[..., Any]:
    # The class of a method is not defined yet, so its annotations cannot all be evaluated.
    signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
    parameters = list(signature.parameters.values())
    if all(it.annotation is it.empty for it in parameters):
        return function
    names = [it.name for it in parameters if it.kind < it.VAR_POSITIONAL]

    # Controllers call `Config.parse` for every work item, so its usual call must stay cheap.
    takes_text_first = parameters[0].annotation is str

    def call(*args: Any, **kwargs: Any) -> Any:
        if takes_text_first and len(args) == 1 and not kwargs and type(args[0]) is str:
            return function(*args)
        hints = _resolve_hints(function)
        positional = list(args)
        for index, name in enumerate(names[: len(args)]):
            if name in hints:
                positional[index] = _convert(name, args[index], hints[name])
        for name, value in kwargs.items():
            kwargs[name] = _convert(name, value, hints.get(name, Any))
        return function(*positional, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    return wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)


@cache
def _resolve_hints(owner: object) -> dict[str, Any]:
    """Return the annotations on first use, when forward references can be resolved."""
    return get_type_hints(owner)


@cache
def _split_union(hint: Any) -> dict[Any, tuple[Any, ...]]:
    """Return the type arguments of each of a hint's alternatives."""
    members = get_args(hint) if get_origin(hint) is Union else (hint,)
    return {get_origin(member) or member: get_args(member) for member in members}


def _convert(name: str, value: Any, hint: Any) -> Any:
    if hasattr(value, "__struct_fields__"):
        _convert_fields(value)
    if value.__class__ is hint:
        return value
    kinds = _split_union(hint)
    if getattr(value, "ndim", None) == 0:  # NumPy and PyTorch are too slow to import here.
        value = value.item()
    if value.__class__ in kinds and value.__class__ not in (tuple, dict):
        return value
    for kind, parameters in kinds.items():
        if (converted := _convert_to(name, value, kind, parameters)) is not None:
            return converted
    if kinds.keys() <= _DESCRIPTIONS.keys():
        expected = " or ".join(_DESCRIPTIONS[kind] for kind in kinds)
        raise TypeError(f"Invalid {name} {reprlib.repr(value)}: expected {expected}.")
    return value


def _convert_to(name: str, value: Any, kind: Any, parameters: tuple[Any, ...]) -> object:
    """Return a value as one alternative of its annotation, or None if it is something else."""
    if kind is int and isinstance(value, float):
        return int(value) if value.is_integer() else None  # pandas stores counts as floats.
    if kind in (int, float) and hasattr(value, "__index__"):
        return operator.index(value)
    if kind is float and hasattr(value, "__float__"):
        return float(value)
    if kind is str and hasattr(value, "parse"):
        return getattr(value, "name", None)
    if kind is str and isinstance(value, str):
        return value
    if kind is Path and isinstance(value, str | os.PathLike):
        return Path(expand_home(value) if isinstance(value, str) else cast(Path, value))
    if kind in (dict, Mapping) and hasattr(value, "items"):
        keys, values = parameters
        return {_convert(name, k, keys): _convert(name, v, values) for k, v in value.items()}
    if kind in _COLLECTIONS and isinstance(value, Iterable):
        items = (value,) if isinstance(value, str) else cast("Iterable[object]", value)
        element = parameters[0] if len(set(parameters) - {...}) == 1 else Any
        return tuple(_convert(name, item, element) for item in items)
    if hasattr(kind, "parse") and isinstance(value, str):
        return cast(Any, kind).parse(value)
    return None


def _convert_fields(struct: msgspec.Struct) -> None:
    """Convert a struct in place, because a field that holds an iterator can be read only once."""
    hints = _resolve_hints(type(struct))
    for field in struct.__struct_fields__:
        value = getattr(struct, field)
        msgspec.structs.force_setattr(struct, field, _convert(field, value, hints[field]))
