"""Refuses a class that differs from the one that its actor has under the same version.

Ray would return the running actor, with the old code, and a restart uses the stored class. So the
program that starts a version stores an outline of its class, for later programs to compare with.
"""

from contextlib import suppress
from typing import Any

import msgspec

from raycons.errors import BadArgument
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import load_starter, program_key, running_programs
from raycons.features.durable_actors.storage import ActorMetadata, actor_prefix, class_origin
from raycons.features.kv.transactions import allow_on_full_disk
from raycons.runtime.serialization.bytecode import PYTHON
from raycons.runtime.user_code.outline import Digests, Outline, Sources

MAX_EDITS = 8  # that an error names
_NIL = msgspec.msgpack.encode(None)


class _Record(msgspec.Struct, frozen=True):
    """The code of one version."""

    python: str  # on which the digests depend
    digests: Digests
    sources: Sources


def check_unedited(cluster: Cluster, name: str, kind: type, version: int) -> None:
    """Raise BadArgument if the actor has other code as this version; else record this code."""
    kv, prefix = cluster.kv(), actor_prefix(name)
    head = msgspec.msgpack.decode(kv.get(prefix + b"head") or _NIL, type=ActorMetadata | None)
    if head is not None and not class_origin(kind).is_stored_as(head.kind, file=""):
        return  # the actor refuses another class
    key, outline = prefix + b"code/%d" % version, Outline([kind])
    state = head and (head.before or head)
    is_stored = state is not None and state.made and state.version == version
    # A version that has failed to start has no code yet, so its class can be fixed.
    if is_stored or version in running_programs(cluster.name).get(name, ()):
        record = msgspec.msgpack.decode(kv.get(key) or _NIL, type=_Record | None)
        if record is not None and record.python == PYTHON:
            _refuse(outline.edits_since(record.digests, record.sources), name, kind, version)
            return
        if (old := _stored_class(cluster, name, version)) is not None:  # of an earlier release
            _refuse(outline.edits(Outline([old]), {}), name, kind, version)
    data = msgspec.msgpack.encode(_Record(PYTHON, outline.digests(), outline.sources()))
    allow_on_full_disk(txn := kv.txn())  # an actor must start before it can delete
    txn.then(kv.op.put(key, data)).commit()


def _stored_class(cluster: Cluster, name: str, version: int) -> type | None:
    """The class with which this version restarts; None if this program cannot load it."""
    function = cluster.kv().get(program_key(name))
    with suppress(Exception):  # it may need another Python, or modules that this program lacks
        start: Any = load_starter(cluster.name, function or b"")
        if start.__self__.__durable__[0] == version:
            return start.__self__.__wrapped__  # type: ignore[no-any-return]
    return None


def _refuse(edits: list[str], name: str, kind: type, version: int) -> None:
    if edits:
        more = f", and {len(edits) - MAX_EDITS} more" if len(edits) > MAX_EDITS else ""
        raise BadArgument(
            f"durable actor {name!r} has other code for version {version} of {kind.__name__}: in "
            f"this program, {', '.join(edits[:MAX_EDITS])}{more}. The actor keeps its code and "
            f"fields. To upgrade it, use @raycons.durable(version={version + 1})"
        )
