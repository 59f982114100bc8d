"""Warns a program whose class differs from the one that its actor runs under the same version.

Ray returns the running actor, with the old code. The program that starts a Ray actor leaves the
digests of its class in Ray's key-value store, where later programs find them.
"""

import contextlib
import logging
from typing import Any
from weakref import WeakKeyDictionary

from raycons.errors import ClusterError
from raycons.runtime.ray_internals.gcs import first_value
from raycons.runtime.ray_internals.objects import actor_id
from raycons.runtime.user_code.class_code import ClassCode, class_code
from raycons.runtime.user_code.edits import CodeVersion, code_version

log = logging.getLogger(__name__)

_codes: WeakKeyDictionary[type, tuple[ClassCode, CodeVersion]] = WeakKeyDictionary()
_warned: set[tuple[str, ClassCode, CodeVersion]] = set()


def warn_if_edited(host: Any, name: str, kind: type, version: int) -> None:
    """Warn once if the Ray actor `host` was started with another class than `kind`. May block."""
    import ray

    if kind not in _codes:
        _codes[kind] = class_code(kind), code_version(kind)
    code, whole = _codes[kind]
    with contextlib.suppress(ClusterError, ray.exceptions.RayError, OSError):  # it is only advice
        id = actor_id(host)
        first = first_value(f"code/{id}", ",".join(code))  # programs of 0.9.0 leave only these
        first_whole = first_value(f"code-version/{id}", ",".join(whole))
        is_edited = (first and code.differs_from(ClassCode(*first.split(",")))) or (
            first_whole and whole.differs_from(CodeVersion(*first_whole.split(",")))
        )
        if is_edited and (id, code, whole) not in _warned:
            _warned.add((id, code, whole))
            log.warning(
                "event=class-edited actor=%s class=%s version=%d reason=the running actor has "
                "other code with the same version, and keeps it; replace it with "
                "@raycons.durable(version=%d)",
                name,
                kind.__name__,
                version,
                version + 1,
            )
