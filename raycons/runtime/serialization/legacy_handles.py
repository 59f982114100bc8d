"""Opens the handles of durable actors that the first version of these stored in fields and steps.

They hold a handle of Ray, which ends with its Ray; it also has the actor's name, as `ray_name` of
`raycons.features.autostart` makes it. Later versions store names alone.
"""

import functools
import io
from typing import Any
from urllib.parse import unquote

from raycons.runtime.ray_internals.objects import pickled_actor_name
from raycons.runtime.serialization import classes


def may_contain_handle(data: bytes) -> bool:
    """Whether there may be such a handle in a pickled value."""
    return b"DurableActor" in data and b"ActorHandle" in data


def loads(data: bytes) -> Any:
    """The value, with handles of today in place of the old ones."""
    return _Unpickler(io.BytesIO(data)).load()


class _Unpickler(classes.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("ray.actor", "ActorHandle"):
            return _RayHandle
        found = super().find_class(module, name)
        if (module, name) == ("raycons.programs.actors", "DurableActor"):  # as released
            return functools.partial(_upgrade_handle, found)
        return found


class _RayHandle:
    """In place of Ray's class, whose method of this name makes a handle from its bytes."""

    @staticmethod
    def _deserialization_helper(state: bytes, *_: Any) -> str:
        """The actor's name in Ray."""
        return pickled_actor_name(state)


def _upgrade_handle(kind: Any, *stored: Any) -> Any:
    if len(stored) != 3:
        return kind(*stored)
    ray_name, label, methods = stored
    cluster, name, _ = ray_name.split("/")
    return kind(cluster, unquote(name), label, methods)
