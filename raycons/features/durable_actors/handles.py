"""`@raycons.durable`: Ray actors whose fields outlive them.

    @raycons.durable
    class Budget:
        def __init__(self, left: int = 100) -> None:
            self.left = left

        def spend(self, amount: int) -> int:
            if amount > self.left:
                raise ValueError("too little left")
            self.left -= amount
            return self.left

    budget = Budget.options(name="gpu", cluster="prod").remote()
    assert ray.get(budget.spend.remote(3)) == 97

The handle belongs to an ordinary Ray actor (`host`), so `ray.get`, `ray.wait` and retries work as
usual.
"""

import secrets
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from types import MappingProxyType
from typing import Any, NoReturn, overload

import raycons
from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.durable_actors.classes import (
    callable_methods,
    check_class,
    check_option,
    method_options,
    naming_attribute,
)
from raycons.features.durable_actors.edits import check_unedited
from raycons.features.durable_actors.host import CONCURRENCY, CallHeader, Host, encode_header
from raycons.features.durable_actors.listing import find_host, running_host
from raycons.features.durable_actors.storage import class_label
from raycons.features.jobs.maps.running.withholding import guarded, revealed
from raycons.runtime.client.background import background
from raycons.runtime.client.names import check_quoted
from raycons.runtime.cluster.deadline import with_deadline
from raycons.runtime.cluster.naming import check_name, running_members
from raycons.runtime.cluster.ray_connection.connecting import (
    is_actor_dead,
    is_ray_pickling,
    join_ray,
)
from raycons.runtime.cluster.ray_connection.private_ray import check_ray_alive
from raycons.runtime.forks import refuse_fork
from raycons.runtime.member.ray_support.lookup import call_in_thread, ray_connection_id
from raycons.runtime.serialization.classes import register_class
from raycons.runtime.serialization.pickles import ByValue, dumps_by_value
from raycons.util import thread_locks
from raycons.util.formatting import brief

# Options of Ray actors that raycons sets itself.
_OURS = frozenset(
    {
        "namespace",
        "get_if_exists",
        "lifetime",
        "max_restarts",
        "max_task_retries",
        "concurrency_groups",
    }
)

# Methods that a class may call on its parent by name, as in `Budget.__init__(self, 5)`.
_OF_PARENTS = ("__init__", "__post_init__", "__restore__", "__upgrade__")

MAX_NAME = 7000  # bytes, so that the keys of its fields have at most 8 KiB
MAX_KEY = 1000  # characters of a call's key, which is stored with the answer


class DurableClass[T]:
    """A durable actor class, returned by `raycons.durable`.

    It acts as the decorated class: it has the same attributes, works with `isinstance`, and can be
    subclassed.
    """

    __wrapped__: type[T]
    __durable__: tuple[int, dict[str, Any]]  # the version and the options

    def __init__(self, kind: type[T], version: int, options: dict[str, Any]) -> None:
        vars(self).update(  # and no assignment, because `__setattr__` changes the decorated class
            __wrapped__=kind,
            __durable__=(version, options),
            __doc__=kind.__doc__,
            __module__=kind.__module__,
            **{name: getattr(kind, name) for name in _OF_PARENTS if hasattr(kind, name)},
        )

    def __getattr__(self, name: str) -> Any:
        """An attribute of the decorated class."""
        if name == "__wrapped__":  # while this object is unpickled
            raise AttributeError(name)
        found = getattr(self.__wrapped__, name)
        if name.startswith("__") and callable(found):
            raise AttributeError(f"{name} is only available on instances of {self.__name__}")
        return found

    def __setattr__(self, name: str, value: object) -> None:
        """Set an attribute of the decorated class."""
        setattr(self.__wrapped__, name, value)

    def __delattr__(self, name: str) -> None:
        """Delete an attribute of the decorated class."""
        delattr(self.__wrapped__, name)

    def __instancecheck__(self, instance: object) -> bool:
        """Whether this is an object of the decorated class, such as `self` in its methods."""
        return isinstance(instance, self.__wrapped__)

    def __subclasscheck__(self, subclass: type) -> bool:
        """Whether a class inherits from the decorated class."""
        return issubclass(subclass, self.__wrapped__)

    def __mro_entries__(self, bases: tuple[Any, ...]) -> tuple[type[T]]:
        """What a class inherits from if this is one of its bases."""
        return (self.__wrapped__,)

    def __or__(self, other: Any) -> Any:
        """`Budget | None`, as an annotation."""
        return self.__wrapped__ | other

    __ror__ = __or__

    def __repr__(self) -> str:
        return f"<durable {self.__wrapped__!r}>"

    def __getstate__(self) -> dict[str, Any]:
        # These names are stored, with the function that starts the actor again.
        kind, (version, options) = self.__wrapped__, self.__durable__
        return {"_kind": kind, "_version": version, "_options": options, "__name__": kind.__name__}

    def __setstate__(self, state: dict[str, Any]) -> None:
        DurableClass.__init__(self, state["_kind"], state["_version"], state["_options"])

    def options(
        self,
        *,
        name: str | None = None,
        cluster: str | None = None,
        timeout: float | None = None,
        **options: Any,
    ) -> DurableClass[T]:
        """Return this class with different options.

        Args:
            name: the actor's name, which is used to look it up later.
            cluster: the raycons cluster that stores its state; default: "default".
            timeout: how many seconds `remote` waits for Ray before raising Unavailable. Defaults to
                Ray's own timeout, which can be minutes while the head node is down.
            options: other Ray actor options, such as `num_cpus`.
        """
        taken = sorted(_OURS & options.keys())
        if taken:
            raise BadArgument(f"a durable actor sets {', '.join(taken)} itself")
        ours = {"name": name, "cluster": cluster, "timeout": timeout}
        given = {key: value for key, value in ours.items() if value or value == 0}
        version, before = self.__durable__
        known = {**before, **given}
        owner = f"{self.__wrapped__.__qualname__} {known.get('cluster')} {known.get('name')}"
        return DurableClass(self.__wrapped__, version, known | guarded(options, owner))

    def remote(self, *arguments: Any, **named: Any) -> DurableActor:
        """Find the running actor, restart it from its stored state, or create it.

        `__init__` runs only when the actor is created. Raises BadArgument if the class was edited
        without a new `version`.
        """
        return self._start(arguments, named, check_unedited)

    def _find_again(self) -> DurableActor:
        """Restart an existing actor with its stored class, perhaps in another Ray."""
        return self._start((), {}, None)

    def _start(
        self,
        arguments: tuple[Any, ...],
        named: dict[str, Any],
        check_code: Callable[[Cluster, str, type, int], None] | None,
    ) -> DurableActor:
        refuse_fork(f"{self.__name__}.remote()")
        kind, (version, options) = self.__wrapped__, self.__durable__
        options = dict(options)
        timeout = options.pop("timeout", None)
        if timeout is not None:  # of this call, so it must not be stored with the actor
            lasting = DurableClass(kind, version, options)
            start = partial(lasting._start, arguments, named, check_code)
            return background().run(_with_timeout(start, timeout))
        name, cluster = options.pop("name", None), options.pop("cluster", "default")
        if not isinstance(name, str) or not name:
            raise BadArgument(
                f"a durable actor needs a name: {self.__name__}.options(name='...').remote()"
            )
        check_quoted("a durable actor", name, MAX_NAME)
        check_name(cluster)
        join_ray(cluster)
        if not running_members(cluster):
            raycons.connect(cluster)  # raises an error with the clusters that there are
        options = revealed(options, f"run the program that starts durable actor {name!r} again")
        # With fewer, a call that waits for the one before it could keep that from starting.
        concurrency = max(CONCURRENCY, options.pop("max_concurrency", None) or 0)
        with naming_attribute(kind):
            revival = dumps_by_value(self._find_again)
        if check_code is not None:
            with raycons.connect(cluster) as handle:
                check_code(handle, name, kind, version)
        host = (
            _host_class()
            .options(
                name=ray_name(cluster, name, version),
                namespace=NAMESPACE,
                get_if_exists=True,
                lifetime="detached",
                max_restarts=-1,
                max_task_retries=-1,
                **{**options, "max_concurrency": concurrency},
            )
            .remote(cluster, name, ByValue(kind), version, revival, *arguments, **named)
        )
        names, calls = tuple(callable_methods(kind)), method_options(kind)
        return DurableActor(cluster, name, class_label(kind), names, host, version, calls)

    def __call__(self, *arguments: Any, **named: Any) -> NoReturn:
        """Refuse, as Ray does."""
        raise BadArgument(
            f"{self.__name__} runs in an actor: use {self.__name__}.options(name=...).remote(...)"
        )


async def _with_timeout[T](start: Callable[[], T], timeout_s: float) -> T:
    async with with_deadline(
        timeout_s, "Ray did not start the actor: its head node may be down; try again"
    ):
        return await call_in_thread(start)


@cache
def _host_class() -> Any:
    """The class of all Ray actors for durable ones. Ray sends each new class to all workers."""
    import ray

    return ray.remote(Host)


def _is_called_by_kill() -> bool:
    """Whether `ray.kill` has called the function that calls this one."""
    caller = sys._getframe(1).f_back
    if caller is None or caller.f_code.co_name != "kill":
        return False
    return bool(caller.f_globals.get("__name__", "").startswith("ray."))


class DurableActor:
    """A handle to a durable actor. You can store it, or pass it to tasks and other actors."""

    def __init__(
        self,
        cluster: str,
        name: str,
        label: str,
        methods: tuple[str, ...],
        host: Any = None,
        version: int = 0,
        options: Mapping[str, Mapping[str, Any]] = MappingProxyType({}),
    ) -> None:
        """`host` is the Ray actor; if it is None, the first call finds or restarts it. `options`
        are those of each method, from `@ray.method`.
        """
        self._cluster = cluster
        self._name = name
        self._version = version
        self._host = host
        self._connection = ray_connection_id()  # over which the host was found; it ends with that
        self._call: Any = None  # the host's method, which Ray makes anew each time
        self._label = label
        self._is_stored = host is None  # so its actor can have other methods by now
        self._may_end = False  # whether `ray.kill` has ended the host since the last call
        self._methods = methods
        self._options = options
        self._caller = secrets.token_urlsafe(9)
        self._last_number = 0
        self._numbering = thread_locks.Lock()

    def __getattr__(self, name: str) -> Any:
        if name in ("__ray_ready__", "__ray_terminate__"):  # methods of every Ray actor
            self._find_call()
            return getattr(self._host, name)
        if name.startswith("_") and _is_called_by_kill():  # it asks for the actor's id
            return getattr(self._host_to_kill(), name)
        if name.startswith("_") or (name not in self._methods and not self._is_stored):
            raise AttributeError(
                f"{self._label} has no method {name!r}; it has {', '.join(self._methods)}"
            )
        return DurableMethod(self, name, **self._options.get(name, {}))

    def __dir__(self) -> Iterable[str]:
        return self._methods

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """Lets `ray.kill` accept this handle, as it asks for Ray's own class.

        Ray asks for that class also when it sends an argument, and would not send this object.
        """
        import ray

        return ray.actor.ActorHandle if _is_called_by_kill() else DurableActor

    def _host_to_kill(self) -> Any:
        """The actor that `ray.kill` ends."""
        host = self._current_host or running_host(self._cluster, self._name)
        if host is None:
            raise BadArgument(f"durable actor {self._name!r} is not running")
        self._may_end = True  # and the next call must not go to a process that is about to
        return host

    def __reduce__(self) -> tuple[Any, ...]:
        # Ray's own handle ends with that Ray, so it is only for messages.
        host = self._current_host if is_ray_pickling() and not self._is_stored else None
        state = (self._cluster, self._name, self._label, self._methods, host, self._version)
        return DurableActor, (*state, self._options) if self._options else state

    def __eq__(self, other: object) -> bool:
        """Whether this is a handle for the same actor."""
        if type(other) is not DurableActor:
            return NotImplemented
        return (self._cluster, self._name) == (other._cluster, other._name)

    def __hash__(self) -> int:
        return hash((self._cluster, self._name))

    def __repr__(self) -> str:
        return f"DurableActor({self._label})"

    @property
    def _current_host(self) -> Any:
        """The host, unless this process has left the Ray in which it was found."""
        return self._host if self._connection == ray_connection_id() else None

    def _find_call(self) -> Any:
        """The host's method, which runs all others."""
        host = self._current_host
        if host is None or self._may_end or is_actor_dead(host):
            ended, oldest = (None, 0) if self._is_stored else (host, self._version)
            host = find_host(self._cluster, self._name, oldest) or ended  # of which Ray says more
            if host is None:
                raise BadArgument(
                    f"durable actor {self._name!r} no longer exists in cluster {self._cluster!r}: "
                    "create it again with its class, .options(name=...).remote(...)"
                )
        if self._call is None or host is not self._host:
            self._host, self._call, self._may_end = host, host.call, False
            self._connection = ray_connection_id()
        return self._call

    def _next_call(self) -> tuple[str, int, int]:
        """The caller, and the numbers of its next and previous calls; retries repeat all three."""
        with self._numbering:
            previous = self._last_number
            self._last_number = max(previous + 1, time.time_ns() // 1000)
            return self._caller, self._last_number, previous

    def _mark_unsent(self, number: int, previous: int) -> None:
        """Have the next call not wait for this one."""
        with self._numbering:
            if self._last_number == number:
                self._last_number = previous


class DurableMethod:
    """A method of a durable actor."""

    def __init__(self, actor: DurableActor, name: str, key: str = "", **options: Any) -> None:
        self._actor = actor
        self._name = name
        self._key = key
        self._options = options

    def options(self, *, key: str = "", **options: Any) -> DurableMethod:
        """The method, with other options.

        Args:
            key: identifies the call. Another call with the same key, from any process, gets the
                same answer and changes nothing. The actor remembers its last 10,000 answers, or
                fewer if these exceed 16 MiB.
            options: other options of a Ray method.
        """
        if not isinstance(key, str):
            raise BadArgument(f"key is {brief(key)}; expected a string, such as key=str(...)")
        if len(key) > MAX_KEY:
            raise BadArgument(
                f"key has {len(key)} characters; at most {MAX_KEY} are allowed: hash it"
            )
        try:
            key.encode()
        except UnicodeEncodeError as error:
            raise BadArgument(f"key is not valid text: {error}; quote or hash it") from None
        for option, value in options.items():
            check_option(option, value)
        return DurableMethod(
            self._actor, self._name, key or self._key, **{**self._options, **options}
        )

    def remote(self, *arguments: Any, **named: Any) -> Any:
        """Call the method; returns an ObjectRef."""
        refuse_fork(f"{self._name}.remote()")
        check_ray_alive()
        actor = self._actor
        call = actor._find_call()
        if self._options:
            call = call.options(**self._options)
        caller, number, previous = actor._next_call()
        retries = bool(self._options.get("retry_exceptions"))
        asked = CallHeader(actor._label, self._name, self._key, caller, number, previous, retries)
        try:
            return call.remote(encode_header(asked), *arguments, **named)
        except Exception:  # an argument that cannot be pickled, for example
            actor._mark_unsent(number, previous)
            raise

    def __call__(self, *arguments: Any, **named: Any) -> NoReturn:
        """Refuse, as Ray does."""
        raise BadArgument(f"call {self._name}.remote(...): it runs in the actor")

    def bind(self, *arguments: Any, **named: Any) -> NoReturn:
        """Refuse to be part of a graph of Ray calls, which would not be committed."""
        raise BadArgument(f"call {self._name}.remote(...): durable actors cannot be used in graphs")


@overload
def durable[T](kind: type[T], /) -> DurableClass[T]: ...
@overload
def durable[T](*, version: int = 0, **options: Any) -> Callable[[type[T]], DurableClass[T]]: ...
def durable(kind: Any = None, /, *, version: int = 0, **options: Any) -> Any:
    """Make a class a Ray actor whose fields outlive its process, its node and the Ray cluster.

    Each call is committed before it returns. A method that raises changes nothing, and a call that
    Ray retries takes effect once. Every field is stored, except for private ones that the optional
    method `__restore__(self)` creates. It runs after `__init__` and after each restart.

    Args:
        kind: the class.
        version: the version of the class. Increase it whenever the class changes. An actor running
            an older version is replaced, and `__upgrade__(self, version)` is called first with the
            old version.
        options: see `DurableClass.options`.
    """
    if kind is None:
        return lambda decorated: durable_class(decorated, version, options)
    return durable_class(kind, version, options)


def durable_class(kind: Any, version: int, options: dict[str, Any]) -> DurableClass[Any]:
    """Check the class, and wrap it."""
    check_class(kind)
    number = check_int("version", version, hint="increase it with each change")
    register_class(kind)  # its name now belongs to the decorated class
    return DurableClass(kind, number, {}).options(**options)
