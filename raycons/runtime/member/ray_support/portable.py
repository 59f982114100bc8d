"""Actor classes that programs of other releases can call, and the options of named actors.

A program that finds an actor by name unpickles its class, and Ray pickles each method by its name.
If the program's release lacks one of them, Ray substitutes a class whose methods take no arguments.
So Ray gets a subclass whose methods are pickled by value, and find the real ones when they run.
"""

from functools import cache
from inspect import isfunction
from typing import Any

from raycons.runtime.member.ray_support.naming import NAMESPACE


@cache
def portable(kind: type[Any]) -> type[Any]:
    """The class for `ray.remote`. All public methods of `kind` must be `async def`."""

    def forwarder(name: str) -> Any:
        async def method(self: Any, *arguments: Any, **named: Any) -> Any:
            return await getattr(kind, name)(self, *arguments, **named)

        method.__name__ = name
        return method

    def __repr__(self: Any) -> str:  # noqa: N807
        return str(getattr(kind, "__repr__")(self))  # noqa: B009

    methods = {name: forwarder(name) for name in vars(kind) if not name.startswith("_")}
    if isfunction(kind.__repr__):  # to Ray, it is a method like any other
        methods["__repr__"] = __repr__
    return type(kind.__name__, (kind,), {"__module__": kind.__module__, **methods})


@cache
def remote_class(kind: type[Any]) -> Any:
    """`ray.remote(kind)`, once per class: Ray disassembles, pickles and uploads each result."""
    import ray

    return ray.remote(kind)


def actor_options(name: str, node: str | None = None) -> dict[str, Any]:
    """Ray's options for an actor of raycons that Ray restarts, on its `node` (None: any)."""
    return {
        "name": name,
        "namespace": NAMESPACE,
        "num_cpus": 0,
        "max_restarts": -1,
        "max_task_retries": 0,  # Ray must not repeat a call that may have happened
        **({} if node is None else on_node(node)),
    }


def on_node(node: str) -> dict[str, Any]:
    """Ray's option for a task or actor that runs on this node, or not at all."""
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    return {"scheduling_strategy": NodeAffinitySchedulingStrategy(node, soft=False)}
