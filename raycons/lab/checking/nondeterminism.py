"""Guesses from a class's code why its runs do not replay."""

import dis
import inspect
from collections.abc import Iterator
from types import CodeType

RANDOM = "draw from self.random instead"
CLOCK = "a simulation has its own clock, which a Node reads as self.now"
ADVICE = {
    **dict.fromkeys(["random", "numpy", "secrets", "uuid"], RANDOM),
    **dict.fromkeys(["time", "datetime"], CLOCK),
}


def likely_cause(protocol: object) -> str:
    """A sentence that names the method to fix, or else the usual causes."""
    for _, method in inspect.getmembers(protocol, inspect.isfunction):
        if (method.__module__ or "").startswith("raycons."):
            continue
        for name in _global_names(method.__code__):
            if (package := _package_of(method.__globals__.get(name))) in ADVICE:
                return f"The likely cause is that {method.__name__} uses {name}: {ADVICE[package]}."
    return (
        "The likely cause is state that outlives a run, in a class attribute or a global. Others "
        "are randomness that is not from self.random, the real clock, and the order of a set of "
        "strings, which differs between processes."
    )


def _global_names(code: CodeType) -> Iterator[str]:
    for instruction in dis.get_instructions(code):
        if instruction.opname == "LOAD_GLOBAL":
            yield instruction.argval
        elif isinstance(instruction.argval, CodeType):  # a lambda or a comprehension
            yield from _global_names(instruction.argval)


def _package_of(value: object) -> str:
    owner = getattr(value, "__self__", value)  # `random.random` is a method of a hidden instance
    module = inspect.getmodule(owner) or inspect.getmodule(type(owner))
    return module.__name__.partition(".")[0] if module else ""
