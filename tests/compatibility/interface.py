"""Lists what a release offers to its users, and checks such a list against the imported release.

A line of the list has one of these forms:

    raycons:connect(name, *, timeout=...)     a function, a method or a constructor
    async raycons.aio:stop(name)              the same, whose result is awaited
    raycons:Cluster.name                      any other name or attribute
    raycons:Closed < raycons:NotApplied       a base class of an exception
    raycons.errors:Closed = raycons:Closed    a second name

A class that is not exported has the name that the pickles of the release give it.

As a program, it prints the list for the release whose whole tree is the working directory.
"""

import ast
import dis
import enum
import importlib
import inspect
import json
import pkgutil
import re
from collections.abc import Iterator
from contextlib import suppress
from inspect import Parameter, Signature
from pathlib import Path
from typing import Any, Protocol

from tests.compatibility.annotations import fields, is_ours, name_of, namespace

MODULES = (
    *("raycons", "raycons.aio", "raycons.errors", "raycons.trace", "raycons.verify"),
    *("raycons.charts", "raycons.lab"),
)
DOCUMENTS = (
    *("README.md", "docs/*.md", "docs/guides/*", "docs/reference/*"),
    *("cluster.yaml", "examples/*", "notebooks/*", "deploy/**/*"),
)
# Handles have attributes of these types for the package's own use.
INTERNAL = (
    "raycons.cluster.fleet:Charter",
    "raycons.cluster.passport:Passport",
    "raycons.features.jobs.maps.results:Results",
    "raycons.features.kv.fencing:HeldClaim",
    "raycons.features.kv.queue_steps:QueueTxnStep",
    "raycons.runtime.client.claims.claim_handle:ClaimHandle",
    "raycons.runtime.client.not_picklable:HandleOrigin",
    "raycons.runtime.client.shell:AsyncClient",
)
# The former names, which the changelog lists.
FORMER = re.compile(
    r".*:(Async)?(File)?Batch(Cancelled|Deleted|Paused)?"
    r"|.*\.(batch|batches|forget|aside|passport|charter|remade_kv|remade_ticket)"
)
# Only raycons calls a constructor that requires one of these.
INTERNAL_ARGUMENTS = {
    *("builder", "charter", "client", "cluster", "compare"),
    *("items", "operation", "spec", "synod", "taker"),
    "aside",  # of `Length`, and a former name
}
PROTOCOLS = re.compile(
    r"__(a?enter|a?exit|a?iter|a?next|await|call|len|contains|(get|set|del)item|invert|and|or)__"
)


def offered() -> Iterator[str]:
    """The names in the exports, the reference and the documents of the release."""
    for module in MODULES:
        yield from (f"{module}:{name}" for name in _exports(module))
    for path in sorted(path for pattern in DOCUMENTS for path in Path().glob(pattern)):
        if path.is_file() and path.name != "upgrades.md":  # it shows former paths
            yield from _mentioned(_text(path))


def _exports(name: str) -> list[str]:
    module = importlib.import_module(name)
    return getattr(module, "__all__", None) or [
        each
        for each, value in vars(module).items()
        if each[0] != "_" and callable(value) and value.__module__ == name
    ]


def _text(path: Path) -> str:
    if path.suffix != ".ipynb":
        return path.read_text()
    return "\n".join("".join(cell["source"]) for cell in json.loads(path.read_text())["cells"])


def _mentioned(text: str) -> Iterator[str]:
    imports = re.findall(r"from (raycons[\w.]*) import (\([^)]*\)|[\w, ]+)", text)
    for module, names in imports:
        yield from (f"{module}:{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names))
    for module, name in re.findall(r"(?<!from )\b(raycons(?:\.[a-z_]+)*)\.(\w+)", text):
        with suppress(ImportError, AttributeError):  # the name of a file, or of a logger
            find(f"{module}:{name}")
            yield f"{module}:{name}"


def listing(names: list[str]) -> Iterator[str]:
    """The lines for these names, and for the types that their calls and attributes give."""
    first: dict[Any, str] = {}
    waiting = [name for name in dict.fromkeys(names) if not FORMER.fullmatch(name)]
    for name in waiting:
        thing = find(name)
        if not (is_ours(thing) and (inspect.isclass(thing) or inspect.isfunction(thing))):
            yield name
        elif first.setdefault(thing, name) != name:
            yield f"{name} = {first[thing]}"
        else:
            yield from _lines(name, thing, is_offered=name in names)
            given = sorted({name_of(kind) for kind in _types_given(thing)})
            waiting += [each for each in given if each not in (*waiting, *INTERNAL)]


def _lines(name: str, thing: Any, *, is_offered: bool) -> Iterator[str]:
    if inspect.isfunction(thing):
        yield _call(name, thing)
        return
    if issubclass(thing, BaseException):
        yield from (f"{name} < {name_of(base)}" for base in thing.__bases__)
    elif is_offered and _is_made_by_users(thing):
        yield _call(name, thing)
    else:
        yield name
    for member in sorted(members(thing)):
        value = getattr(thing, member, None)
        path = f"{name}.{member}"
        if not FORMER.fullmatch(path):
            # `isroutine` also accepts a `cached_property`.
            is_method = is_ours(value) and inspect.isroutine(value) and callable(value)
            yield _call(path, value) if is_method else path


def _is_made_by_users(kind: type) -> bool:
    if issubclass(kind, enum.Enum) or Protocol in kind.__bases__:
        return False
    required = filter(_is_required, inspect.signature(kind).parameters.values())
    return INTERNAL_ARGUMENTS.isdisjoint(each.name for each in required)


def _call(name: str, function: Any) -> str:
    plain = [
        each.replace(annotation=each.empty, default=each.empty if _is_required(each) else ...)
        for each in inspect.signature(function).parameters.values()
    ]
    if name.endswith("Settings"):  # the releases themselves have them in different orders
        plain = [each.replace(kind=each.KEYWORD_ONLY) for each in plain]
    prefix = "async " if inspect.iscoroutinefunction(function) else ""
    return f"{prefix}{name}{Signature(plain)}".replace("=Ellipsis", "=...")


def _is_required(parameter: Parameter) -> bool:
    return parameter.default is parameter.empty


def _types_given(thing: Any) -> Iterator[type]:
    """The classes in the annotations of results and of public attributes."""
    texts = []
    functions = [thing]
    if inspect.isclass(thing):
        bases = [base for base in thing.__mro__ if is_ours(base)]
        for base in bases:
            annotations = inspect.get_annotations(base).items()
            texts += [(base.__module__, text) for name, text in annotations if name[0] != "_"]
        values = (inspect.getattr_static(thing, name, None) for name in members(thing))
        functions = [getattr(each, "fget", getattr(each, "func", each)) for each in values]
    for function in filter(is_ours, filter(inspect.isroutine, functions)):
        texts.append((function.__module__, function.__annotations__.get("return", "")))
    for module, text in texts:
        for word in re.findall(r"\w+", str(text)):
            found = namespace(module).get(word)
            if inspect.isclass(found) and is_ours(found) and word[0] != "_":
                yield found


def members(kind: type) -> set[str]:
    """The public methods and attributes of a class's objects."""
    names = set(fields(kind))
    for base in filter(is_ours, kind.__mro__):
        names |= {*vars(base), *inspect.get_annotations(base)}
        if inspect.isfunction(constructor := vars(base).get("__init__")):
            steps = dis.get_instructions(inspect.unwrap(constructor))
            names |= {step.argval for step in steps if step.opname == "STORE_ATTR"}
    return {name for name in names if name[0] != "_" or PROTOCOLS.fullmatch(name)}


def find(name: str) -> Any:
    """What `from module import name` gives; None for an attribute that only objects have."""
    module, _, path = name.partition(":")
    head, _, member = path.partition(".")
    found = getattr(__import__(module, fromlist=[head]), head)
    if member and not hasattr(found, member) and member in members(found):
        return None
    return pkgutil.resolve_name(name)


def check(line: str) -> None:
    """Raise an exception unless the imported release offers what the line says."""
    match line.split(" ", 2):
        case [name, "=", other]:
            assert find(name) is find(other), "they differ"
        case [name, "<", base]:
            assert issubclass(find(name), find(base)), "it is no subclass"
        case _:
            name, bracket, parameters = line.removeprefix("async ").partition("(")
            found = find(name)
            if bracket:
                assert inspect.iscoroutinefunction(found) == line.startswith("async "), "async"
                _check_arguments(inspect.signature(found), bracket + parameters)


def _check_arguments(present: Signature, released: str) -> None:
    """Make the calls that the released signature allows; each argument is its parameter's name."""
    old: Any = ast.parse(f"def function{released}: ...").body[0]
    unnamed, either, named = (
        [each.arg for each in group]
        for group in (old.args.posonlyargs, old.args.args, old.args.kwonlyargs)
    )
    positional = unnamed + either
    required = positional[: len(positional) - len(old.args.defaults)]
    keywords = zip(named, old.args.kw_defaults, strict=True)
    present.bind(*required, **{name: name for name, default in keywords if default is None})
    more_named = [*named, "another_keyword"] if old.args.kwarg else named
    present.bind(*unnamed, **{name: name for name in either + more_named})
    more = [*positional, "another"] if old.args.vararg else positional
    bound = present.bind(*more, **{name: name for name in named}).arguments
    moved = [name for name in either if bound.get(name, name) != name]
    assert not moved, f"these have other positions: {moved}"


if __name__ == "__main__":
    print(*listing([*offered()]), sep="\n")  # noqa: T201
