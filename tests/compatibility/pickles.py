"""Checks pickles of one release in another. Both releases run this file.

As a program, it checks the pickles on its standard input, and prints what is wrong with them.
"""

import enum
import inspect
import io
import pickle
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pkgutil import resolve_name
from typing import Any
from unittest import mock

import ray
from ray import cloudpickle

from tests.compatibility.annotations import fields, is_ours

Leaves = dict[str, str]  # the plain values in an object, by their paths
# The actor classes that Ray gets as `portable`.
PORTABLE = ("AcceptorActor", "EtcdGateway", "LearnerActor", "Member", "ProposerActor", "Supervisor")


@contextmanager
def without_ray() -> Iterator[None]:
    """Keep handles that arrive from connecting to Ray."""
    with (
        mock.patch("raycons.features.api.passing.join_ray"),
        mock.patch("ray.init", side_effect=AssertionError("a handle has connected to Ray")),
    ):
        yield


def handles_of(cluster: Any, async_cluster: Any) -> dict[str, Any]:
    """The handles that a cluster's handles make without a connection."""
    codecs = ("bytes", "msgpack", "json", "cloudpickle")
    return {
        "cluster": cluster,
        "async cluster": async_cluster,
        **{f"kv with {codec}": cluster.kv(codec) for codec in codecs},
        "ticket": cluster.queue("mails").ticket(5),
        "limiter": cluster.limiter("api", 600, per=60, burst=20),
        "async limiter": async_cluster.limiter("api", 600, per=60),
    }


def of_actor_class(name: str) -> bytes:
    """What Ray's pickle of the actor class with this released name refers to; see `references`."""
    from raycons.runtime.member.ray_support.portable import portable  # 0.8.0 lacks it

    kind = resolve_name(f"raycons.{name}")
    sent = portable(kind) if name.partition(":")[2] in PORTABLE else kind
    return references(ray.remote(sent).__ray_metadata__.modified_class)


def references(code: Any) -> bytes:
    """A pickle of the list of all that the pickle of a class or function takes from raycons.

    The whole pickle has bytecode, which only the same versions of Python and Ray can load.
    """
    names: list[bytes] = []

    class Recorder(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            if module.partition(".")[0] == "raycons":
                names.append(pickle.GLOBAL + f"{module}\n{name}\n".encode())
            return super().find_class(module, name)

    Recorder(io.BytesIO(cloudpickle.dumps(code))).load()
    return b"".join((pickle.PROTO, b"\4", pickle.MARK, *names, pickle.LIST, pickle.STOP))


def leaves(value: Any, path: str = "") -> Leaves:
    """The plain values in an object: in its fields if it has any, else in what it pickles."""
    if value is None or isinstance(value, int | float | str | bytes | enum.Enum):
        return {path: repr(getattr(value, "value", value))}
    if inspect.isclass(value) or inspect.isfunction(value):
        return {}
    if names := fields(type(value)):
        parts = {name: getattr(value, name) for name in names}
    elif isinstance(value, dict):
        parts = value
    elif isinstance(value, list | tuple):
        parts = dict(enumerate(value))
    elif isinstance(value, set | frozenset):
        parts = dict(enumerate(sorted(value, key=repr)))
    elif is_ours(type(value)) or callable(value):
        parts = dict(enumerate(value.__reduce_ex__(4)[1:3]))
    else:
        return {}
    return {
        inner: leaf
        for name, part in parts.items()
        for inner, leaf in leaves(part, f"{path}/{name}").items()
    }


def check(pickled: bytes, expected: Leaves) -> None:
    """Raise an exception unless the pickle loads, and has these values.

    A field may have another name, if its value arrives.
    """
    found = leaves(pickle.loads(pickled))
    renamed = [leaf for path, leaf in found.items() if path not in expected]
    for path, leaf in expected.items():
        if path in found:
            assert found[path] == leaf, f"{path} is {found[path]}, not {leaf}"
        else:
            assert leaf in renamed, f"{path} is lost"


def problems(pickles: dict[str, tuple[bytes, Leaves]]) -> Iterator[str]:
    """A line for each pickle that fails the `check`."""
    for name, (pickled, expected) in pickles.items():
        try:
            check(pickled, expected)
        except Exception as error:  # noqa: BLE001 - unpickling may raise anything
            yield f"{name}: {error!r}"


if __name__ == "__main__":
    with without_ray():
        sys.stdout.writelines(f"{line}\n" for line in problems(pickle.load(sys.stdin.buffer)))
