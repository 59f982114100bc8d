"""The version of a function, and what workers need to run this version and no other.

Workers import the program's modules from their stored text. Two things could make that other code
than `fingerprint` has seen in memory, and `modules_fingerprint` covers them:

- Modules that the function imports when it runs, and their imports. Their text is stored, too.
- Values that the program has assigned in its modules. Workers assign them after the import.

It is a digest of its own because batches of earlier releases have only the first one.
"""

import sys
from functools import partial
from importlib.machinery import ModuleSpec
from typing import Any, NamedTuple

from raycons.runtime.serialization.pickles import dumps_by_value
from raycons.runtime.user_code.assignments import Assignment, AssignmentFinder
from raycons.runtime.user_code.fingerprint import data_fingerprint, fingerprint
from raycons.runtime.user_code.imports import imported_modules, names_in
from raycons.runtime.user_code.module_source import normalized
from raycons.runtime.user_code.module_text import is_edited, python_text
from raycons.runtime.user_code.reach import Reach, Tracer
from raycons.runtime.user_code.stored_modules import ModuleContents, StoredAssignment


class CodeSnapshot(NamedTuple):
    """A function with the program around it, at the time of `map`."""

    fingerprint: str  # see `BatchSpec`
    data_fingerprint: str
    modules_fingerprint: str
    contents: ModuleContents
    reach: Reach
    named: dict[str, Any]  # the texts and values that `modules_fingerprint` covers
    problems: list[str]  # why units would run other code than a call in this program


def take_snapshot(code: Any) -> CodeSnapshot:
    """The snapshot of a function or a class. Take and store it within one `reading_once`."""
    reach = Reach()
    digest = fingerprint(code, partial(Tracer, reach))
    tracer, finder = Tracer(reach, reach.written), AssignmentFinder(reach)
    size = None
    while size != (size := (len(reach.variables), len(reach.imports), len(reach.classes))):
        imported = imported_modules(reach.imports)
        _enter_loaded(tracer, imported, reach.attributes)
        edited = [name for name in sorted(reach.modules) if _is_edited(name, reach)]
        assignments = finder.find(edited)
        tracer.digest([assignments, *reach.overloads.values()])  # these functions reach further
    problems = [
        f"module {name!r} was edited after it was imported, so workers would run other code than "
        "this program has: reload the module, or restart the program"
        for name in edited
        if name not in imported  # which count by their text anyway
    ]
    stored, values = [], {}
    for each in _in_order_of_import(assignments):
        try:
            stored.append(StoredAssignment(each.module, each.path, dumps_by_value(each.value)))
            values[each.name] = each.value
        except Exception as error:  # noqa: BLE001  the user's classes may raise anything
            problems.append(
                f"the job's function uses {each.name}, whose value cannot be stored: {error}. "
                "Assign it inside the function, or in the __init__ of a class"
            )
    texts = {name: normalized(python_text(spec)) for name, spec in imported.items()}
    overloads = sorted(map(tracer.digest, [*reach.overloads.values()]))
    return CodeSnapshot(
        digest,
        data_fingerprint(code),
        tracer.digest([texts, values, *overloads]).hex(),
        ModuleContents(imported, stored, [*values.values()]),
        reach,
        {f"module {name}": text for name, text in texts.items()} | values,
        problems,
    )


def _enter_loaded(tracer: Tracer, imported: dict[str, ModuleSpec], attributes: set[str]) -> None:
    """The program may have assigned values in modules that the function imports when it runs."""
    others = (names_in(python_text(spec)) for n, spec in imported.items() if n not in sys.modules)
    names = attributes.union(*others)
    for module in imported.keys() & sys.modules.keys():
        tracer.enter(module, names)


def _is_edited(name: str, reach: Reach) -> bool:
    module = sys.modules[name]
    return is_edited(module, (each for each in reach.functions if each.__globals__ is vars(module)))


def _in_order_of_import(assignments: list[Assignment]) -> list[Assignment]:
    """So a module finds the values in those that it imports: `sys.modules` has it after them."""
    order = {name: number for number, name in enumerate([*sys.modules])}
    return sorted(assignments, key=lambda each: (order[each.module], each.path))
