"""Tells a program which code this member has, and which packages it lacks."""

import sys
from importlib import invalidate_caches
from importlib.util import find_spec

from msgspec.structs import replace

from raycons.runtime.objects.code import modules
from raycons.runtime.objects.code.packages import member_digest
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.versions.dormancy import Dormant
from raycons.runtime.state_machines.kv.objects import Describe, Description, Examination, Examine


def describe_copy(
    asked: Describe,
    copy: Instance | Dormant | None,
    notices: dict[str, str],
    writing: set[str],
    *,
    by_name: bool,
) -> Description:
    """What every caller needs to know. The `writing` queries must go through the log."""
    if copy is None:
        return Description(None)
    if isinstance(copy, Dormant):  # without `info`, callers of any release send no call
        image, reason = copy.image, str(copy.mismatch)
        return Description(None, dormant=image.info, dormant_reason=reason, dormant_call=image.id)
    table = copy.table
    info, (conditions, properties, cached) = copy.info, copy.interface
    if moved := writing.intersection(info.queries):
        queries = tuple(each for each in info.queries if each not in moved)
        info = replace(info, methods=(*info.methods, *sorted(moved)), queries=queries)
    head = info, tuple(table.by_key), notices, tuple(table.bundles) if asked.with_code else ()
    made = Description(*head, by_name, table.manifest.copied)
    if not by_name:  # format 8 has none of the following
        return made
    return replace(
        made,
        conditions=tuple(sorted(conditions)),
        properties=tuple(sorted(properties - writing)),
        cached_properties=tuple(sorted(cached | properties & writing)),
        is_deterministic=copy.is_deterministic,
    )


def examine(asked: Examine, copy: Instance | Dormant | None) -> Examination:
    """What a program needs to know before it installs its class."""
    names: tuple[str, ...] = ()
    if asked.with_names and isinstance(copy, Instance):
        names = copy.names()
    elif asked.with_names and isinstance(copy, Dormant):
        names = (*copy.image.classes, *copy.image.names)
    modules.clean_up()  # a stand-in must not pass for a package
    missing = tuple(filter(_is_missing, asked.modules))
    return Examination(names, missing, asked.package and member_digest(asked.package))


def _is_missing(module: str) -> bool:
    if module in sys.modules:
        return False
    invalidate_caches()  # somebody may have just installed it
    try:
        return find_spec(module) is None
    except Exception:  # noqa: BLE001  this imports its package, which may raise anything
        return True
