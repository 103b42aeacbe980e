"""Generate the Python reference from the signatures and docstrings of `ringrift.__all__`."""

import ast
import inspect
import re
from collections.abc import Callable, Iterator
from dataclasses import is_dataclass
from textwrap import dedent
from types import FunctionType

import ringrift
from tools.docgen.docstrings import parse_docstring, parse_entries
from tools.docgen.markdown import fill_template, format_table, join_blocks, link_to_heading

MAX_SIGNATURE_WIDTH = 88
_MEMBER_TYPES = (FunctionType, classmethod, staticmethod, property)


def render_page() -> str:
    """Return the contents of python-api.md."""
    index: list[tuple[str, str]] = []
    blocks: list[str] = []
    for name in ringrift.__all__:
        subject = getattr(ringrift, name)
        index.append((link_to_heading(name), subject.__doc__.splitlines()[0]))
        blocks.append(f"### `{name}`")
        if inspect.isclass(subject):
            blocks += _render_class(subject)
        else:
            blocks += [_format_signature(name, subject), *_render_docstring(subject)]
    table = format_table(("Name", "Summary"), index)
    return fill_template("python-api.md", index=table, names=join_blocks(*blocks))


def _render_class(cls: type[object]) -> Iterator[str]:
    if issubclass(cls, Exception):
        yield f"Subclass of `{cls.__bases__[0].__name__}`."
    else:
        yield _format_constructor(cls)
    yield from _render_docstring(cls)
    members = _collect_members(cls)
    if "Args" in parse_docstring(members.get("__init__"))[1]:
        yield "**Constructor**"
        yield from _render_docstring(members["__init__"])
    for name, member in members.items():
        if name.startswith("_") or type(member) not in _MEMBER_TYPES:
            continue
        yield f"#### `{cls.__name__}.{name}`"
        if isinstance(member, property):
            assert member.fget is not None
            yield f"Property of type `{_format_return_type(_parse_function(member.fget))}`."
        else:
            prefix = "" if isinstance(member, FunctionType) else f"{cls.__name__}."
            yield _format_signature(prefix + name, getattr(cls, name))
        yield from _render_docstring(member)


def _collect_members(cls: type[object]) -> dict[str, object]:
    """Return a class's attributes, including those inherited from other ringrift classes."""
    bases = (base for base in reversed(cls.__mro__) if base.__module__.startswith("ringrift."))
    return {name: member for base in bases for name, member in vars(base).items()}


def _render_docstring(subject: object) -> Iterator[str]:
    description, sections = parse_docstring(subject)
    yield re.sub(r"docs/reference/([\w-]+\.md)", r"[\1](\1)", description)
    for title, text in sections.items():
        if title in ("Returns", "Yields"):
            yield f"**{title}:** {' '.join(text.split())}"
        else:
            yield f"**{title}:**"
            yield "\n".join(f"- `{name}`: {entry}" for name, entry in parse_entries(text).items())


def _format_constructor(cls: type[object]) -> str:
    if not (is_dataclass(cls) or hasattr(cls, "__struct_fields__")):
        return _format_signature(cls.__name__, cls.__init__, cls.__name__)
    # Dataclasses and structs have a generated constructor without source code.
    signature = inspect.signature(cls).replace(return_annotation=inspect.Signature.empty)
    parameters = re.sub(r"\b(?:[a-z_]\w*\.)+(?=\w)", "", str(signature)[1:-1])
    return _format_call(cls.__name__, parameters, cls.__name__)


def _parse_function(function: Callable[..., object]) -> ast.FunctionDef | ast.AsyncFunctionDef:
    """Parse the source, because evaluated annotations vary between Python and NumPy versions."""
    (definition,) = ast.parse(dedent(inspect.getsource(function))).body
    assert isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef)
    return definition


def _format_return_type(definition: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    return ast.unparse(definition.returns).strip("'") if definition.returns else "None"


def _format_signature(name: str, function: Callable[..., object], returns: str = "") -> str:
    definition = _parse_function(function)
    parameters = re.sub(r"^(self|cls)\b(, )?", "", ast.unparse(definition.args))
    prefix = "async " if isinstance(definition, ast.AsyncFunctionDef) else ""
    return _format_call(
        prefix + name, parameters.replace("=", " = "), returns or _format_return_type(definition)
    )


def _format_call(name: str, parameters: str, returns: str) -> str:
    text = f"{name}({parameters}) -> {returns}"
    if len(text) > MAX_SIGNATURE_WIDTH:
        lines = "".join(f"    {part},\n" for part in re.split(r", (?=\*|\w+:)", parameters))
        text = f"{name}(\n{lines}) -> {returns}"
    return f"```text\n{text}\n```"
