"""Moves an object to a new version of its class.

    pickle it by name  -->  load it with the new code  -->  `__upgrade__`  -->  check a snapshot

The old copy is never changed, so it remains if a step fails. A member that cannot run the old code,
as under a new Python, has only the last snapshot, and begins with the second step.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping
from copy import copy
from functools import partial
from typing import Any

from raycons.errors import BadArgument, PythonMismatch
from raycons.runtime.objects import images
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.classes import key_of
from raycons.runtime.objects.code.member_code import MemberCode
from raycons.runtime.objects.digests import fields_of
from raycons.runtime.objects.images import Image, ImagePickler, SnapshotError
from raycons.runtime.objects.names import name_of
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import HOST_FAULTS, MAX_TEXT, Ending, Instance, raised
from raycons.runtime.objects.versions.rebinding import Rebinding, succeed_as_released
from raycons.runtime.serialization.bytecode import check_pickle_version
from raycons.runtime.serialization.copies import NullFile
from raycons.runtime.serialization.defaults import default_parameters, missing_fields
from raycons.runtime.serialization.unloadable import UnloadableField
from raycons.runtime.state_machines.contract import STAMPED_FORMAT
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import BY_NAME_FORMAT, Install, Status, TryInstall
from raycons.util.formatting import shortened

Transfer = Callable[[Any], images.Contents]  # from the old code to the new


def upgrade(
    old: Instance | Image, install: Install, record: Record, host: Host
) -> tuple[Instance | None, Ending]:
    """A copy with the new code, or None. The ending has the error, or one warning per line.

    Copies of code that was not deterministic may differ, so only `adoption` changes that rule.
    """
    code, by_name = None, record.format >= BY_NAME_FORMAT
    no_results: tuple[type[BaseException], ...] = (*HOST_FAULTS, *host.interrupts)
    last = old.context if isinstance(old, Instance) else old
    sources = old.sources if isinstance(old, Image) else old.stored_sources()
    is_strict = record.format >= STAMPED_FORMAT or type(install) is TryInstall
    try:
        code = MemberCode(install.code, by_name=by_name, is_deterministic=sources is not None)
        context = CallContext(last.id, last.time_us, last.seed)
        new = Instance(install.info, code, context, host, sources)
        new.move_to(record.id, record.time_us, record.stamp)
        with code.running():
            warnings = _upgrade(old, new, is_strict=is_strict)
        new.check_loads(new.image(by_name=by_name)[0])
    except no_results:
        raise
    except SnapshotError as error:
        return None, raised(BadArgument(str(error)), code)
    except BaseException as error:  # noqa: BLE001  a user's class may raise anything
        return None, raised(error, code)
    return new, (Status.RETURNED, b"", shortened("\n".join(warnings), MAX_TEXT))


def _upgrade(old: Instance | Image, new: Instance, *, is_strict: bool) -> list[str]:
    rebinding, unloadable = None, dict[str, Exception]()
    if isinstance(old, Image):
        rebinding, known = _load_image(old, new, is_strict=is_strict), old.parameters
    elif new.table.by_name:
        table = old.table
        rebinding = Rebinding(
            new.table, [*table.by_key], table.aliases, table.names, table, is_strict=is_strict
        )
        unloadable = _move(old, new, partial(_by_name, old, rebinding), rebinding.owner)
        known = old.parameters()
    else:
        succeed_as_released(new.table, old.table, key_of(old.table.kind), key_of(new.table.kind))
        new.note_classes()
        unloadable = _move(old, new, partial(_as_released, old, new), new.table.find)
        known = tuple(default_parameters(old.table.kind))
    value = new.value
    if type(value) is not new.table.kind:  # the new code has the old class as a base
        object.__setattr__(value, "__class__", new.table.kind)
    new.timers.rebind(value)
    with new.context.allow_timers(value, new.timers if new.table.by_name else None):
        if hasattr(value, "__upgrade__"):
            value.__upgrade__(old.info.version)
        for name, field in missing_fields(value, known):
            setattr(value, name, field)
    new.timers.check(value)
    for name, cause in unloadable.items():
        if type(field := vars(value).get(name)) is UnloadableField:
            if isinstance(cause, BadArgument):  # it has its own advice
                raise BadArgument(
                    f"{new.info.name}.{name} cannot be upgraded, because {cause}; or replace the "
                    "field in __upgrade__"
                )
            UnloadableField.refuse(field)
    if rebinding is None:
        return []
    if stale := [*_holders(new, rebinding.unusable)]:
        raise BadArgument(
            f"{'; '.join(stale)}, but the old code cannot run here, and this version lacks that "
            "name: assign the field again in __upgrade__, or define the name in the program"
        )
    return [*_holders(new, rebinding.changed), *sorted(rebinding.redefined)]


def _by_name(old: Instance, rebinding: Rebinding, value: Any) -> images.Contents:
    dumped = images.dump(value, old.timers.stored(), old.table, rebinding.naming, whole=True)
    rebinding.keep_classes(dumped.names)
    return rebinding.without_redefined(images.load(dumped.data, rebinding))


def _as_released(old: Instance, new: Instance, value: Any) -> images.Contents:
    return images.load(images.dump_as_released(value, old.table, old.classes).data, new.table)


def _move(
    old: Instance, new: Instance, transfer: Transfer, owner: Callable[[str], type | None]
) -> dict[str, Exception]:
    """Give `new` the object; returns the fields that only `__upgrade__` can repair, and why."""
    try:
        new.adopt(transfer(old.value), owner)
        return {}
    except HOST_FAULTS:
        raise
    except Exception as error:
        if not hasattr(old.value, "__dict__"):
            part = images.failing_part(old.value, transfer)
            raise BadArgument(f"{part} cannot be loaded by the new version: {error}") from error
    errors = {}
    for name, field in vars(old.value).items():
        try:
            transfer(field)
        except Exception as error:  # noqa: BLE001  a user's class may raise anything
            errors[name] = error
    rest = copy(old.value)
    for name in errors:
        del vars(rest)[name]
    new.adopt(transfer(rest), owner)
    for name, cause in errors.items():
        vars(new.value)[name] = UnloadableField(f"{old.info.name}.{name}", cause)
    return errors


def _load_image(image: Image, new: Instance, *, is_strict: bool) -> Rebinding:
    rebinding = Rebinding(
        new.table, image.classes, image.aliases, image.names, None, is_strict=is_strict
    )
    try:
        check_pickle_version(image.bundles[0])
        replace = None
    except PythonMismatch:
        replace = rebinding.without_bytecode
    try:
        contents = images.load(image.data, rebinding, replace)
        new.adopt(rebinding.without_redefined(contents), rebinding.owner)
    except HOST_FAULTS:
        raise
    except Exception as error:
        raise BadArgument(
            f"the new version cannot load the stored {image.info.name} ({error}): keep its classes "
            "as they were in this version, and change them in the next"
        ) from error
    return rebinding


def _holders(new: Instance, wanted: Mapping[Any, str]) -> Iterator[str]:
    """Says which fields hold these things, which are given by their `id` or key."""
    if not wanted:
        return
    changed, _ = new.table.changed_attributes()
    fields = {f"{new.info.name}.{name}": field for name, field in fields_of(new.value).items()}
    fields |= {new.table.label(at): it for at, it in changed.items()}
    fields["a timer"] = new.timers.stored()
    for name, field in fields.items():
        search = _Search(new, wanted)
        with contextlib.suppress(Exception):  # the snapshot that follows reports it
            search.dump(field)
        yield from (f"{name} holds {what}" for what in sorted(search.found))


class _Search(ImagePickler):
    def __init__(self, within: Instance, wanted: Mapping[Any, str]) -> None:
        super().__init__(NullFile(), within.table, None, within.value, completes=True)
        self.found: set[str] = set()
        self._wanted = wanted

    def reducer_override(self, part: Any) -> Any:
        if id(part) in self._wanted:
            self.found.add(self._wanted[id(part)])
        return (int, ()) if part is self._root else super().reducer_override(part)

    def reduce_code(self, part: Any) -> Any:
        reduced = super().reduce_code(part)
        if (key := name_of(part)) in self._wanted and reduced is not NotImplemented:
            self.found.add(self._wanted[key])
        return reduced
