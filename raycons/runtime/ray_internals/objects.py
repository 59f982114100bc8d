"""Looks into actor handles, object references, and the results of `ray.remote`."""

import functools
import inspect
import sys
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Any

from raycons.runtime.ray_internals.guards import optional, required
from raycons.runtime.ray_internals.process import WORKER_MODULE

_NO_TIMEOUT_S = 10**6  # what `ray.wait` uses instead of None


@required
def actor_id(actor: Any) -> str:
    """The id of a handle's actor."""
    return actor._actor_id.hex()


@required
def actor_state(actor: Any) -> str:
    """The state that this process last heard of, such as "DEAD"; empty if there is none."""
    state = actor._get_local_state()
    return "" if state is None else _state_name(state)


@functools.cache
def _state_name(state: int) -> str:
    from ray.core.generated.gcs_pb2 import ActorTableData

    return ActorTableData.ActorState.Name(state)


@required
def pickled_actor_name(state: bytes) -> str:
    """The actor's name in the state of a pickled handle."""
    from ray.core.generated.core_worker_pb2 import ActorHandle

    return ActorHandle.FromString(state).name


@required
def objects_exist(references: list[Any], timeout_s: float) -> bool:
    """Whether their owners know all these objects, without loading them. Raises RayError."""
    from ray.experimental import get_object_locations

    found = get_object_locations(references, int(1000 * timeout_s))
    return all(each in found for each in references)


@optional()
def pending_reference() -> tuple[Any, Callable[[], None]] | None:
    """An ObjectRef, and a function that makes it ready.

    Ray has no future that a program can complete. But a reference that arrives without the status
    of its object is pending, until it arrives again with one.
    """
    import ray
    from ray._private.worker import global_worker

    try:
        reference: Any = ray.ObjectRef(ray.ObjectRef.from_random().binary())
        owner, status = _own_object()
        register = global_worker.core_worker.deserialize_and_register_object_ref
        register(reference.binary(), None, owner, b"")
    except ValueError:  # these calls take or return other values now
        return None
    # The function holds the reference, which must outlive its second arrival.
    return reference, lambda: register(reference.binary(), None, owner, status)


@functools.cache
def _own_object() -> tuple[bytes, bytes]:
    """The owner's address and the status of an object of this process.

    The object is not kept: Ray does not end an idle worker that owns one.
    """
    import ray
    from ray._private.worker import global_worker

    _, owner, status = global_worker.core_worker.serialize_object_ref(ray.put(None))
    return owner, status


@optional(())
def awaited_references(frame: FrameType) -> tuple[Any, ...]:
    """The ObjectRefs that a frame of `ray.get` or `ray.wait` needs, if it has no timeout."""
    if frame.f_globals.get("__name__") != WORKER_MODULE:
        return ()
    found = frame.f_locals
    if frame.f_code.co_name == "get_objects" and found.get("timeout") in (None, -1):
        return tuple(found.get("object_refs", ()))
    if frame.f_code.co_name == "wait" and found.get("timeout") == _NO_TIMEOUT_S:
        references = tuple(found.get("ray_waitables", ()))
        if len(references) == found.get("num_returns"):  # else others may suffice
            return references
    return ()


@optional()
def future_reference(value: Any) -> Any:
    """The ObjectRef if the value is the future of one, or else None."""
    return getattr(value, "object_ref", None)


@required
def unwrap_task(task: Any) -> tuple[Any, dict[str, Any]]:
    """The function and the options of a RemoteFunction."""
    return task._function, task._default_options


@required
def unwrap_actor_class(kind: Any) -> tuple[Any, dict[str, Any]]:
    """The user's class and the options of an ActorClass."""
    return kind.__ray_metadata__.modified_class.__ray_actor_class__, kind._default_options


@required
def unwrap_options(wrapper: Any) -> tuple[Any, dict[str, Any]] | None:
    """The same for the result of their `options` method; None for another object of Ray."""
    kind = type(wrapper).__qualname__
    if not kind.endswith("Wrapper") or "ActorMethod" in kind:
        return None
    node = wrapper.bind()
    code, options = node._body, node.get_options()
    if isinstance(code, type):
        return code.__ray_actor_class__, options
    from ray.remote_function import RemoteFunction

    # Ray leaves this one out of them, and still applies that of the decorator.
    for task in inspect.getclosurevars(wrapper.remote).nonlocals.values():
        if isinstance(task, RemoteFunction) and task._max_calls:
            options = options | {"max_calls": task._max_calls}
    return code, options


@required
def ray_method_options(method: Any, *names: str) -> dict[str, Any]:
    """Those of the named options that `@ray.method` has given to a method."""
    if "ray" not in sys.modules or not getattr(method, "__dict__", None):
        return {}
    import ray

    note = "__ray_{}__".format
    # Fail if Ray stores them elsewhere, instead of ignoring them.
    getattr(ray.method(num_returns=1)(lambda self: None), note("num_returns"))
    found = {name: getattr(method, note(name), None) for name in names}
    return {name: value for name, value in found.items() if value is not None}


@optional(default=())
def received_classes() -> Sequence[Any]:
    """The classes that Ray has pickled or loaded by value in this process, the oldest first."""
    from ray.cloudpickle.cloudpickle import _DYNAMIC_CLASS_TRACKER_BY_ID

    return [each() for each in _DYNAMIC_CLASS_TRACKER_BY_ID.valuerefs()]
