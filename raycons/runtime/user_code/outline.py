"""Names the edits between a stored copy of some classes and the program's own.

An edit is an error, so each one needs two kinds of evidence where the program has a text. Bytecode
also depends on the layout and the compiler, and a value on the clock, the environment and earlier
calls. Their `statements` depend on none of these, but a file may change after its import. Without
statements on both sides, only bytecode and the names of methods, fields and enum members count.
"""

import inspect
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from types import FunctionType
from typing import Any

import msgspec

from raycons.runtime.serialization.origins import module_of
from raycons.runtime.user_code.class_code import instructions_digest
from raycons.runtime.user_code.fingerprint import Hasher, _is_defined_by_user
from raycons.runtime.user_code.instructions import analyze_code
from raycons.runtime.user_code.program import can_be_copied, is_user_module
from raycons.runtime.user_code.side_effects import (
    SideEffects,
    cell_value,
    closure_cells,
    functions_of,
)
from raycons.runtime.user_code.statements import Statements, function_scope

type Sources = Mapping[str, Sequence[str]]  # digests of statements by name; "def f" for code

# Dataclasses, attrs and named tuples generate these, in another way in each release.
_GENERATED = re.compile(r"__\w+__(\.|$)|.*__annotate__$")
_FIELD_TABLES = ("__dataclass_fields__", "__pydantic_fields__", "_field_defaults")


class Digests(msgspec.Struct, frozen=True):
    """An outline without its code, as durable actors store it."""

    functions: dict[str, list[str]]
    values: dict[str, list[bytes]]
    members: dict[str, set[str]]
    bases: dict[str, set[tuple[str, ...]]]


class Outline(Hasher):
    """The functions and values that some code can reach, by names without their modules."""

    def __init__(self, roots: Iterable[Any]) -> None:
        super().__init__(SideEffects())
        self._functions: defaultdict[str, list[FunctionType]] = defaultdict(list)
        self._values: defaultdict[str, dict[tuple[str, str], bytes]] = defaultdict(dict)
        self._members: defaultdict[str, set[str]] = defaultdict(set)  # by class
        self._bases: defaultdict[str, set[tuple[str, ...]]] = defaultdict(set)  # likewise
        self._found: list[Any] = []
        self._seen: set[int] = set()  # their ids
        self.digest([*roots])
        for each in self._found:  # the loop appends to it
            (self._add_class if isinstance(each, type) else self._add_function)(each)

    def sources(self) -> dict[str, list[str]]:
        """What a later program needs, apart from a copy of the code, to find its `edits`."""
        read = Statements()
        found = {
            f"def {name}": [*map(read.of_code, each)] for name, each in self._functions.items()
        }
        found |= {name: [read.of_value(*at) for at in each] for name, each in self._values.items()}
        return {name: sorted(each) for name, each in sorted(found.items()) if all(each)}

    def digests(self) -> Digests:
        """What `edits_since` needs in place of a copy of the code."""
        return Digests(
            {name: [*map(instructions_digest, each)] for name, each in self._functions.items()},
            {name: [*each.values()] for name, each in self._values.items()},
            dict(self._members),
            dict(self._bases),
        )

    def edits(self, old: Outline, before: Sources) -> list[str]:
        """What differs from a stored copy that had these `sources`, such as "Bank.withdraw"."""
        return self.edits_since(old.digests(), before)

    def edits_since(self, old: Digests, before: Sources) -> list[str]:
        """As `edits`, for the `digests` of that copy."""
        new, now, found = self.digests(), self.sources(), {}
        for name in new.functions.keys() & old.functions.keys():
            if f"def {name}" not in now or now[f"def {name}"] != before.get(f"def {name}"):
                ours, theirs = new.functions[name], old.functions[name]
                # After a cell has run again, an object may still hold the earlier definition.
                if _conflict(ours, theirs) or ("<" not in name and {*ours} - {*theirs}):
                    found[name] = "changed"
        for name in now.keys() & before.keys() & old.values.keys():
            if _conflict(now[name], before[name]) and _conflict(new.values[name], old.values[name]):
                found[name] = "changed"
        for kind in self._bases.keys() & old.bases.keys():
            if self._bases[kind] - old.bases[kind]:
                found[kind] = "changed"
            added, removed = {*self._members[kind]}, {*old.members[kind]}
            if kind in now and kind in before:  # constants, but no attribute that a call has set
                added |= {it for it in now.keys() - before.keys() if it.startswith(f"{kind}.")}
                removed |= {it for it in before.keys() - now.keys() if it.startswith(f"{kind}.")}
            found |= dict.fromkeys(added - old.values.keys(), "added")
            found |= dict.fromkeys(removed - self._values.keys(), "removed")
        owners = {name.rpartition(".")[0] for name in found}
        return [f"{name} was {how}" for name, how in sorted(found.items()) if name not in owners]

    def _function(self, function: FunctionType) -> Iterable[Any]:
        code, module = function.__code__, function.__globals__.get("__name__", "")
        if module in sys.modules and not can_be_copied(module):
            if "<" not in code.co_qualname:
                return [module, code.co_qualname]
        elif _GENERATED.match(code.co_qualname) or module.startswith("namedtuple_"):
            return []
        else:
            self._note(function)
        cells = [*map(cell_value, closure_cells(function).values())]
        return [code.co_name, function.__defaults__, function.__kwdefaults__, cells, vars(function)]

    def _class(self, kind: type) -> Iterable[Any]:
        if not self._is_own(kind):
            return super()._class(kind)
        self._note(kind)
        return [kind.__name__, kind.__bases__, [*_fields(kind).items()]]

    def _note(self, code: Any) -> None:
        if id(code) not in self._seen:
            self._seen.add(id(code))
            self._found.append(code)

    def _add_function(self, function: FunctionType) -> None:
        code, found = function.__code__, analyze_code(function.__code__)
        self._functions[re.sub(r".*<locals>\.(?=\w+\.)", "", code.co_qualname)].append(function)
        module = function.__globals__.get("__name__", "")
        if function.__globals__ is not getattr(sys.modules.get(module), "__dict__", None):
            module = f"a copy of {module}"  # as in a worker, whose main program is another file
        scope = function_scope(code.co_qualname)
        for name, cell in closure_cells(function).items():
            self._values[scope + name][module, scope + name] = self.digest(cell_value(cell))
        spaces, entered = [(module, function.__globals__, found.globals)], {module}
        for module, variables, names in spaces:  # the loop appends to it
            for name in sorted(names & variables.keys()):
                if not is_user_module(value := variables[name]):
                    if (module, name) not in self._values[name]:
                        self._values[name][module, name] = self.digest(value)
                elif value.__name__ not in entered:
                    entered.add(value.__name__)
                    spaces.append((value.__name__, vars(value), found.attributes))

    def _add_class(self, kind: type) -> None:
        module, title, fields = module_of(kind), kind.__name__, _fields(kind)
        members = {
            name: member
            for name, member in vars(kind).items()
            if name == "__hash__" or _is_defined_by_user(name, member)
        }
        self._values[title][module, kind.__qualname__] = self.digest(kind)
        for name in sorted({*members, *fields}):
            value = self.digest([members.get(name), fields.get(name)])
            self._values[f"{title}.{name}"][module, f"{kind.__qualname__}.{name}"] = value
        methods = [
            name
            for name, member in members.items()
            for function in functions_of(member)
            if _qualname(function).endswith(f"{title}.{name}")
        ]
        self._members[title].update(f"{title}.{name}" for name in (*methods, *fields))
        self._bases[title].add((*(each.__name__ for each in kind.__mro__ if self._is_own(each)),))


def _qualname(function: FunctionType) -> str:
    return str(getattr(inspect.unwrap(function), "__code__", function.__code__).co_qualname)


def _fields(kind: type) -> dict[str, Any]:
    """The members of an enum without aliases, which Ray's copies lack, or a record's fields."""
    if issubclass(kind, Enum):
        return {each.name: each.value for each in kind}
    found = dict.fromkeys(vars(kind).get("_fields", ()) if issubclass(kind, tuple) else ())
    for table in _FIELD_TABLES:
        found |= vars(kind).get(table, {})
    return found | {each.name: each for each in vars(kind).get("__attrs_attrs__", ())}


def _conflict(ours: Iterable[Any], theirs: Iterable[Any]) -> bool:
    """Whether each side has something of its own. Calls may have added a namesake to one."""
    a, b = Counter(ours), Counter(theirs)
    return not (a <= b or b <= a)
