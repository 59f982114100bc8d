"""Gives a plain object and its original code the rules of a member, for a `FakeClock`."""

import sys
from collections import defaultdict, deque
from contextlib import ExitStack, suppress
from types import FunctionType
from typing import Any

from raycons.runtime.objects.code.bundles import BundlePickler
from raycons.runtime.objects.determinism.references import replace_in_packages, replace_references
from raycons.runtime.objects.determinism.sets import BY_NAME, OrderedSet, TypeOfSets, asks_for_type
from raycons.runtime.objects.determinism.substitutes import substitute_for
from raycons.runtime.user_code.by_value import CODE
from raycons.runtime.user_code.program import may_be_missing


def make_deterministic(instance: Any, undo: ExitStack) -> None:
    """Change the code until `undo` is closed. The object keeps its ordered sets and substitutes."""
    pickler = BundlePickler()
    for part in (type(instance), instance):
        with suppress(Exception):  # a test may have put a mock into the object
            pickler.dump(part)
    code = [each for each in pickler.found if isinstance(each, type | FunctionType)]
    namespaces = {id(it.__globals__): it.__globals__ for it in code if type(it) is FunctionType}
    own = [it for it in namespaces.values() if it.get("__name__") not in sys.stdlib_module_names]
    replace_in_packages(pickler.file.getvalue())
    replace_references(code, own, _replacement, undo)
    asks = any(asks_for_type(it.__code__) for it in code if type(it) is FunctionType)
    stand_ins = BY_NAME | {"type": TypeOfSets} if asks else BY_NAME
    for variables in own:
        for name in stand_ins.keys() - variables.keys():
            variables[name] = stand_ins[name]
            undo.callback(variables.pop, name)
    for model in code:
        if isinstance(model, type) and hasattr(model, "model_rebuild"):
            _replace_in_model(model, undo)
    _replace_in_fields(instance)


def _replacement(value: Any) -> Any:
    return BY_NAME[value.__name__] if value is set or value is frozenset else substitute_for(value)


def _replace_in_model(model: Any, undo: ExitStack) -> None:
    """Pydantic has compiled the factories of its fields."""
    factories = [(it, it.default_factory) for it in model.model_fields.values()]
    if changed := [(it, old) for it, old in factories if _replacement(old) is not old]:
        undo.callback(model.model_rebuild, force=True)
        for field, old in changed:
            field.default_factory = _replacement(old)
            undo.callback(setattr, field, "default_factory", old)
        model.model_rebuild(force=True)


def _replace_in_fields(instance: Any) -> None:
    parts, seen, ordered = [instance], {id(instance)}, dict[int, tuple[Any, Any]]()
    for part in parts:  # the loop appends to it
        if isinstance(part, defaultdict) and part.default_factory is set:
            part.default_factory = OrderedSet
        holders = [part] if isinstance(part, dict | list | deque) else []
        if hasattr(part, "__dict__") and may_be_missing(str(type(part).__module__)):
            holders.append(vars(part))
        for holder in holders:
            for key, value in [
                *(holder.items() if isinstance(holder, dict) else enumerate(holder))
            ]:
                if type(value) is set:  # several fields may share it
                    holder[key] = ordered.setdefault(id(value), (value, OrderedSet(value)))[1]
                elif (substitute := substitute_for(value)) is not value:
                    holder[key] = substitute
                elif id(value) not in seen and not isinstance(value, CODE):
                    seen.add(id(value))
                    parts.append(value)
