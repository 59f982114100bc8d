"""Steps that run only once: the result is stored under a name, and later calls return it.

    raycons/once/NAME                  the call, and its result or the number of parts
    raycons/once/NAME/TOKEN/NUMBER     a part of a result that exceeds the limit for values

One program runs a step under a lock, and others wait for its result. If that program dies before
the result is stored, the next one runs the step again, so effects outside raycons may happen twice.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import msgspec

from raycons.errors import BadArgument, LockLost, OutcomeUnknown, RayconsError
from raycons.features.kv.fencing import Holdable
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.parts import get_parts, put_parts
from raycons.features.locks.handles import AsyncLock, lock_claim_request
from raycons.features.once.arguments import (
    ArgumentDigests,
    differing_argument,
    digest_arguments,
    note_skipped,
)
from raycons.features.once.nesting import (
    RunningStep,
    RunningSteps,
    check_deadlock,
    inside_steps,
    running_steps,
)
from raycons.features.once.wait_warnings import actor, warn_of_wait
from raycons.features.user_functions.kinds import (
    check_function,
    is_callable_class,
    is_ray_task,
    without_remote,
)
from raycons.features.user_functions.results import awaited
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.names import check_quoted, quoted
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.client.syncing import archived
from raycons.runtime.serialization.classes import register_classes_of
from raycons.runtime.serialization.origins import origin_of
from raycons.runtime.serialization.pickles import dumps, loads

LOST = LockLost, OutcomeUnknown  # another program may have run the step, too
_ROOT = b"raycons/once/"
_PART_BYTES = 64  # the end of a part's key, rounded up


class _StepRecord(msgspec.Struct, array_like=True):
    """The record of a step that has run."""

    step: str  # module.name of the function
    answer: bytes
    token: int = 0  # the fencing token in the keys of the parts
    parts: int = 0  # 0: `answer` has the whole result
    file: str = ""  # of the function
    arguments: ArgumentDigests | None = None  # None: an earlier release has stored the record
    changed: ArgumentDigests = {}  # the arguments that the step has changed, afterward


class StepCall(NamedTuple):
    """What a stored result must be from."""

    step: Callable[..., Any]
    arguments: ArgumentDigests
    changed: ArgumentDigests = {}  # noqa: RUF012

    def ended(self, after: ArgumentDigests) -> StepCall:
        """The call, once the step has run and left its arguments like this."""
        return self._replace(changed=dict(after.items() - self.arguments.items()))


class StepResult:
    """A stored result."""

    def __init__(self, name: str, data: bytes) -> None:
        self._name = name
        self._data = data

    def value(self) -> Any:
        """The result, as a new object each time."""
        try:
            return loads(self._data)
        except Exception as error:  # a module is missing, or a user's class raises
            error.add_note(
                f"this program cannot unpickle the result of step {self._name!r}; after "
                f"cluster.once.delete({self._name!r}) the step runs again"
            )
            raise


class StepResultStore:
    """Stores and reads the results of steps.

    A program acts on a result, so it gets none that the loss of all disks could take back.
    """

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        self._part_bytes = client.settings.max_value_bytes
        self._settings = client.settings

    async def find(self, name: str, call: StepCall) -> StepResult | None:
        """The result under `name`, if any; raises BadArgument if it is from another call."""
        key = self._key(name)
        found = await self._kv.get(key)
        if found is None:
            return None
        stored = msgspec.msgpack.decode(found, type=_StepRecord)
        origin = origin_of(call.step)
        if not origin.is_stored_as(stored.step, stored.file):
            raise BadArgument(
                f"{name!r} is the name of {stored.step}, which has already run, but this is "
                f"{origin}: choose another name for it"
            )
        if stored.arguments is not None and (
            argument := differing_argument(stored.arguments, call.arguments)
        ):
            raise BadArgument(
                f"step {name!r} has already run with another value for argument {argument}: put "
                f"the value in the step's name, or call cluster.once.delete({name!r}) first"
            )
        note_skipped(call.arguments, stored.changed)
        register_classes_of(call.step)
        parts = await get_parts(self._kv, key + b"/%d/" % stored.token, stored.parts)
        if parts is None:
            return None
        await archived(self._client)
        return StepResult(name, stored.answer + parts)

    async def store(
        self, name: str, call: StepCall, answer: Any, holding: Holdable, token: int
    ) -> None:
        """Store a result atomically; raises LockLost."""
        try:
            data = await in_calling_thread(dumps, answer)
        except Exception as error:
            raise BadArgument(
                f"step {name!r} has run, but its result cannot be stored ({error}), so it will "
                "run again: have it return a picklable value"
            ) from error
        kv, key = self._kv, self._key(name)
        origin = origin_of(call.step)
        stored = _StepRecord(
            str(origin), b"", file=origin.file, arguments=call.arguments, changed=call.changed
        )
        if len(data) + len(msgspec.msgpack.encode(stored)) < self._part_bytes - 1024:
            stored.answer = data
        else:
            # First delete the parts that other programs left if they died here. Ours stay: this may
            # be a retry, and the record may already refer to them. "0" comes after "/".
            own = key + b"/%d" % token
            await kv.delete_range(start=key + b"/", end=own + b"/", holding=holding)
            await kv.delete_range(start=own + b"0", end=key + b"0", holding=holding)
            put = partial(kv.put, holding=holding)
            stored.token = token
            stored.parts = await put_parts(put, own + b"/", data, self._part_bytes)
        await kv.put(key, msgspec.msgpack.encode(stored), holding=holding)
        await archived(self._client)

    async def delete(self, name: str, timeout: float | None) -> bool:
        """Delete a result; returns whether there was one."""
        key = self._key(name)
        kv = self._kv
        txn = kv.txn().when(kv.key(key).version > 0)
        parts = kv.op.delete_range(prefix=key + b"/")
        done = await txn.then(kv.op.delete(key), parts).otherwise(parts).commit(timeout=timeout)
        return done.succeeded

    def _key(self, name: Any) -> bytes:
        check_step(name, self._settings)
        return _ROOT + quoted(name).encode()


def check_step(name: Any, settings: ClientSettings) -> None:
    """Raise BadArgument for a name that no step can have."""
    check_quoted("a step", name, settings.max_key_bytes - len(_ROOT) - _PART_BYTES)


class AsyncOnce(NotPicklable):
    """Runs steps only once; returned by `cluster.once` in `raycons.aio`."""

    holder: object = None  # the handle, which would close the client if nothing referred to it

    def __init__(self, client: AsyncClient, outer: RunningSteps = ()) -> None:
        """`outer` are the steps from which this handle was passed on."""
        self._client = client
        self._answers = StepResultStore(client)
        self._outer = outer

    async def __call__(
        self, name: str, step: Callable[..., Any], /, *arguments: Any, **named: Any
    ) -> Any:
        """The result of `step(*arguments, **named)`, which may be a coroutine function.

        If a step has run under this name, this returns its result instead. A step that raises has
        no result, and runs again the next time. Raises BadArgument if the result is from another
        function, or from other arguments. Only plain data is compared: numbers, strings, paths,
        dates and containers of them.
        """
        step = unwrap_task(step)
        finished: list[Any] = []  # the result, until it is stored
        call = StepCall(step, digest_arguments(step, arguments, named))
        find = partial(self._answers.find, name, call)
        outer = (*self._outer, *running_steps())
        while True:
            found = await (retry_until_served(find) if finished else find())
            if found is not None:
                return found.value()
            if any(run.name == name for run in outer):
                await check_not_own_result(self._client, name, outer)
            lock = AsyncLock(self._client.coordinator.claim_session, name, step_lock(name))
            if actor.get():
                await warn_of_wait(lock, actor.get())
            failed: RayconsError | None = None
            try:
                async with lock:
                    if await (retry_until_served(find) if finished else find()) is not None:
                        continue
                    token, run = lock.token, RunningStep(lock.claim.cluster, name, lock.token)
                    try:
                        if not finished:
                            with inside_steps(*self._outer, run):
                                finished.append(await awaited(step(*arguments, **named)))
                    except LOST as error:  # of a lock that the step itself held
                        failed = error
                        raise
                    ended = call.ended(digest_arguments(step, arguments, named))
                    await retry_until_served(
                        partial(self._answers.store, name, ended, finished[0], lock, token)
                    )
                    return finished[0]
            except LOST:
                if failed is not None:
                    raise
                continue  # another program may run the step now: the first result counts

    async def delete(self, name: str, *, timeout: float | None = None) -> bool:
        """Delete the result so that the step runs again. Returns whether a result existed."""
        return await self._answers.delete(name, timeout)


async def check_not_own_result(client: AsyncClient, name: str, runs: RunningSteps) -> None:
    """Raise Deadlock if code that runs in a step asks for the result of that step."""
    claim_session = client.coordinator.claim_session
    claimants = await AsyncLock(claim_session, name, step_lock(name)).claimants()
    check_deadlock(claim_session.cluster, name, claimants, runs)


async def warn_of_step_wait(client: AsyncClient, name: str, waiting: str) -> None:
    """See `warn_of_wait`."""
    await warn_of_wait(AsyncLock(client.coordinator.claim_session, name, step_lock(name)), waiting)


def step_lock(name: str) -> Any:
    """The lock that a program holds while it runs a step."""
    return lock_claim_request("once", name, 1, 1, None)


def unwrap_task(step: Any) -> Callable[..., Any]:
    """The plain function, if `step` is a Ray task; raises BadArgument for what cannot be a step."""
    function, _ = without_remote(step)
    if not callable(function) or (function is not step and not is_ray_task(step)):
        raise BadArgument(
            f"a step must be a function, not {step!r}: once(name, function, *arguments)"
        )
    if not is_callable_class(function):  # whose result is the instance, as of any class
        check_function(function, "a step")
    return function  # type: ignore[no-any-return]
