"""Check that a released Python name still exists with a compatible signature."""

import importlib
import inspect


def is_missing(line: str) -> bool:
    module, _, rest = line.partition(":")
    path, _, given = rest.partition("(")
    target = importlib.import_module(module)
    for part in path.split("."):
        if not hasattr(target, part):
            return True
        target = getattr(target, part)
    wanted = [name for name in given.rstrip(")").split(",") if name]
    if not given or not callable(target):
        return False
    parameters = inspect.signature(getattr(target, "py_func", target)).parameters
    has_kwargs = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
    needed = {
        name
        for name, parameter in parameters.items()
        if parameter.default is parameter.empty
        and parameter.kind not in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL)
    }
    lost = not has_kwargs and any(name not in parameters for name in wanted)
    return lost or not needed <= {"self", *wanted}
