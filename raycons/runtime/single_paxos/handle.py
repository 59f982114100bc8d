"""The handles of a synod for asyncio; `blocking` wraps them for blocking code."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, Self

from raycons.charts.chart import Chart
from raycons.charts.events import ordered
from raycons.config import MemberSettings
from raycons.consensus.paxos.synod import LearnerId, ProposerId
from raycons.consensus.quorum import AcceptorId
from raycons.errors import BadArgument, Closed, OutcomeUnknown, Unavailable
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.cluster.deadline import MARGIN_S, with_deadline
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.forks import refuse_fork
from raycons.runtime.member.clock import time_of_day
from raycons.runtime.member.ray_support.killing import kill_process
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.single_paxos.arguments import check_timeout
from raycons.runtime.single_paxos.hosts import recordings_everywhere, remove_everywhere
from raycons.runtime.single_paxos.recording import histories
from raycons.runtime.single_paxos.spec import AcceptorStatus, Nonces, SynodSpec, acceptor_name

# Completes the error of NotPicklable, "give the task or actor ...".
PICKLE_ADVICE = "the value that it needs, and use the synod where it was made"
STATUS_TIMEOUT_S = 10.0  # enough for an actor that Ray restarts
STOP_TIMEOUT_S = 60.0  # enough for all hosts to answer a `stop` or a `chart`
RETRY_S = 0.05  # between two calls to an actor that is restarting
MAX_VALUE_BYTES = MemberSettings().max_value_bytes


class AsyncHandle(NotPicklable):
    """One actor of a synod."""

    def __init__(self, synod: AsyncSynod[Any], id: int, name: str, actor: Any) -> None:
        self.id = id
        self.name = name  # in charts
        self._synod = synod
        self._actor = actor
        self._ended = False
        self._restarting = False  # whether its process has died, and no later one has answered

    async def crash(self, *, timeout: float = STATUS_TIMEOUT_S) -> None:
        """Kill the actor's process, and return once it is dead; Ray starts a new one.

        Raises Closed, or Unavailable if Ray does not confirm the death within `timeout` seconds.
        """
        import ray

        self._check_alive()
        async with self._kill_deadline(timeout):
            with contextlib.suppress(ray.exceptions.RayError):  # it is dead for good
                while not await self._kill_process():
                    await self._until_running()

    async def end(self, *, timeout: float = STATUS_TIMEOUT_S) -> None:
        """Kill the actor's process permanently, if it is still running, and return once it is dead.

        Raises Closed, or Unavailable if Ray does not confirm the death within `timeout` seconds.
        """
        import ray

        self._synod.check_open()
        if self._ended:
            return
        async with self._kill_deadline(timeout):
            # Ray reports an actor as ended before its process has died.
            with contextlib.suppress(ray.exceptions.RayError):
                await self._kill_process()
            await end_actors([self._actor])
            self._ended = True

    def _check_alive(self) -> None:
        self._synod.check_open()
        if self._ended:
            raise Closed(f"{self!r} was ended; nothing was sent: use another")

    def _kill_deadline(self, timeout: float) -> AbstractAsyncContextManager[None]:
        return with_deadline(timeout, f"Ray did not confirm that it killed {self!r}: try again")

    async def _kill_process(self) -> bool:
        """Returns whether the actor had a process."""
        import ray

        began = time_of_day()
        try:
            await kill_process(self._actor)
        except ray.exceptions.RayActorError:
            return False
        finally:
            self._restarting = True
        self._synod.kills.append((self.name, began))
        return True

    async def _until_running(self) -> None:
        """Wait until a process of the actor answers; raises RayError if none ever will."""
        import ray

        has_died = False
        while self._restarting:
            self._synod.check_open()
            try:
                await self._actor.__ray_ready__.remote()
                self._restarting = False
            except ray.exceptions.ActorDiedError:
                if has_died:  # the first such error may concern only one process
                    raise
                has_died = True
            except ray.exceptions.ActorUnavailableError:
                has_died = False
                await asyncio.sleep(RETRY_S)

    async def _call[T](
        self, submit: Callable[[float], Awaitable[T]], timeout: float, margin_s: float = MARGIN_S
    ) -> T:
        """Make a call that is safe to repeat, and repeat it whenever the actor restarts.

        `submit` gets the seconds that are left, and has `margin_s` more to return. Raises
        TimeoutError, RayError or Closed.
        """
        import ray

        deadline, left_s = asyncio.get_running_loop().time() + timeout, timeout
        while True:
            if self._restarting:
                async with asyncio.timeout_at(deadline):
                    await self._until_running()
                left_s = max(round(deadline - asyncio.get_running_loop().time(), 2), RETRY_S)
            try:
                async with asyncio.timeout_at(deadline + margin_s):
                    return await submit(left_s)
            except ray.exceptions.RayActorError:
                self._restarting = True

    def _display_name(self) -> str:
        return PICKLE_ADVICE

    def __repr__(self) -> str:
        return f"{type(self).__name__.removeprefix('Async')}({self.id} of {self._synod.name})"


class AsyncAcceptor(AsyncHandle):
    """An acceptor. Its state is stored on disk and survives a crash."""

    def __init__(self, synod: AsyncSynod[Any], id: AcceptorId, actor: Any) -> None:
        super().__init__(synod, id, acceptor_name(id), actor)

    async def status(self, *, timeout: float = STATUS_TIMEOUT_S) -> AcceptorStatus:
        """Return the status. `state` is "unreachable" if there is no reply in `timeout` seconds."""
        import ray

        self._synod.check_open()
        timeout = check_timeout(timeout)
        nonce = self._synod.nonces[self.id]
        try:
            status: AcceptorStatus = await self._call(
                lambda _: self._actor.status.remote(nonce), timeout, margin_s=0.0
            )
        except (TimeoutError, ray.exceptions.RayError) as error:
            reason = str(error).partition("\n")[0] or f"no answer within {timeout:g} s"
            return AcceptorStatus(self.id, "unreachable", reason, 0, "", "", None)
        return status


class AsyncProposer[V](AsyncHandle):
    """A proposer. Multiple tasks can share it, and it runs one proposal at a time."""

    def __init__(self, synod: AsyncSynod[V], id: ProposerId, actor: Any) -> None:
        super().__init__(synod, id, synod.spec.asker_name(id), actor)
        self._codec = synod.codec

    async def propose(self, value: V, *, timeout: float = 10.0) -> V:
        """Propose a value and return the chosen one, which may be an earlier proposal.

        Args:
            value: the value; it is not proposed if another one may have been chosen already.
            timeout: how many seconds to wait.

        Raises:
            BadArgument: the codec cannot encode the value, or it is larger than 1 MiB.
            Unavailable: no value was chosen in time, and this one was not proposed.
            OutcomeUnknown: the value was proposed, and may be chosen now or later.
            Closed: the proposer or the synod was stopped.
        """
        self._check_alive()
        timeout = check_timeout(timeout)
        data = await in_calling_thread(self._codec.encode, value)
        if len(data) > MAX_VALUE_BYTES:
            raise BadArgument(
                f"the value is {len(data)} bytes; at most {MAX_VALUE_BYTES} are allowed"
            )
        chosen = await self._propose(data, timeout)
        try:
            return await in_calling_thread(self._codec.decode, chosen)
        except Exception:  # a user's codec may raise anything
            if chosen != data:
                raise
            return value  # an error would say that it was not chosen

    async def _propose(self, data: bytes, timeout: float) -> bytes:
        import ray

        attempts = 0

        def submit(left_s: float) -> Any:
            nonlocal attempts
            attempts += 1
            return self._actor.propose.remote(data, left_s)

        cause: BaseException
        try:
            chosen: bytes = await self._call(submit, timeout)
            return chosen
        except ray.exceptions.RayTaskError as error:
            cause = unwrap_ray_error(error)
            if attempts == 1:  # otherwise the process cannot know what an earlier one has proposed
                raise cause from None
        except (TimeoutError, Closed, ray.exceptions.RayError) as error:
            if isinstance(error, Closed) and not attempts:
                raise
            cause = error
        kind = OutcomeUnknown if attempts else Unavailable
        fate = "may have been proposed" if attempts else "was not proposed"
        raise (kind.timed_out if isinstance(cause, TimeoutError) else kind)(
            f"{self!r} died or is not responding; the value {fate}: propose again, with this or "
            "another proposer, to get the chosen value"
        ) from cause


class AsyncLearner[V](AsyncHandle):
    """A learner, which discovers the chosen value without proposing one."""

    def __init__(self, synod: AsyncSynod[V], id: LearnerId, actor: Any) -> None:
        super().__init__(synod, id, synod.spec.asker_name(id), actor)
        self._codec = synod.codec

    async def learn(self, *, timeout: float = 10.0) -> V:
        """Wait for the chosen value.

        Raises Unavailable if it is not known within `timeout` seconds, or Closed.
        """
        import ray

        self._check_alive()
        timeout = check_timeout(timeout)
        try:
            chosen: bytes = await self._call(
                lambda left_s: self._actor.learn.remote(self._synod.nonces, left_s), timeout
            )
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None
        except (TimeoutError, ray.exceptions.RayError) as error:
            make = Unavailable.timed_out if isinstance(error, TimeoutError) else Unavailable
            raise make(f"{self!r} died or is not responding; try again") from error
        return await in_calling_thread(self._codec.decode, chosen)


class AsyncSynod[V](NotPicklable):
    """Acceptors, proposers and learners that choose one value; returned by `raycons.aio.synod`."""

    def __init__(
        self,
        spec: SynodSpec,
        codec: ValueCodec[V],
        nonces: Nonces,
        acceptors: dict[AcceptorId, Any],
        proposers: dict[ProposerId, Any],
        learners: dict[LearnerId, Any],
    ) -> None:
        self.spec = spec
        self.codec = codec
        self.nonces = nonces
        self.kills: list[tuple[str, float]] = []  # killed actors and times, for charts
        self._connection = _connection()
        self._stopping = asyncio.Lock()
        self._stopped = self._removed = False
        self.acceptors = tuple(AsyncAcceptor(self, id, actor) for id, actor in acceptors.items())
        self.proposers = tuple(AsyncProposer(self, id, actor) for id, actor in proposers.items())
        self.learners = tuple(AsyncLearner(self, id, actor) for id, actor in learners.items())

    @property
    def name(self) -> str:
        """The synod's unique name, which also names its data directories."""
        return self.spec.name

    def check_open(self) -> None:
        """Raise Closed if the synod was stopped, or if this process has left its Ray."""
        if self._stopped:
            raise Closed(f"{self.name} was stopped; create another with raycons.synod(...)")
        self._check_connected()

    def _check_connected(self) -> None:
        refuse_fork("a synod")
        # Without a connection, a call to an old actor would start a new Ray in this process.
        if _connection() != self._connection:
            raise Closed(
                f"{self.name} ended when this process disconnected from Ray (ray.shutdown), and "
                "its data is left in the directories of that name; create another with "
                "raycons.synod(...), and stop it before Ray"
            )

    async def chart(self, *, timeout: float = STOP_TIMEOUT_S) -> Chart:
        """Return a message-sequence chart of all messages so far.

        Times come from each host's clock, so with several hosts only the order is reliable.
        Messages in transit are shown as lost. Raises Unavailable if a host does not respond within
        `timeout` seconds.
        """
        self.check_open()
        async with with_deadline(timeout, "not every host sent its recordings: try again"):
            files = await recordings_everywhere(self.spec)
        names = [each.name for each in self._handles()]
        return Chart(ordered(histories(files, self.kills)), names, title=self.name)

    def _handles(self) -> tuple[AsyncHandle, ...]:
        return (*self.proposers, *self.acceptors, *self.learners)

    async def stop(self, *, timeout: float = STOP_TIMEOUT_S) -> None:
        """Stop all actors and delete their data. This is safe to call more than once.

        Raises StoreError, StoreLocked or Unavailable if anything remains after `timeout` seconds,
        in which case you should call it again. Raises Closed if this process has disconnected from
        the synod's Ray cluster.
        """
        left = f"not all actors of {self.name} and their data were removed: stop it again"
        async with with_deadline(timeout, left), self._stopping:
            self._stopped = True
            if self._removed:
                return
            self._check_connected()
            await end_actors([each._actor for each in self._handles()])
            await remove_everywhere(self.spec)
            self._removed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.stop()

    def __repr__(self) -> str:
        counts = f"{len(self.acceptors)} acceptors, {len(self.proposers)} proposers"
        return f"Synod({self.name}: {counts}, {len(self.learners)} learners)"

    def _display_name(self) -> str:
        return PICKLE_ADVICE


def _connection() -> str | None:
    """An id of this process's current connection to Ray; None if there is none."""
    import ray

    return ray.get_runtime_context().get_worker_id() if ray.is_initialized() else None


async def end_actors(actors: list[Any]) -> None:
    """Kill the actors for good."""
    import ray

    def end() -> None:
        for actor in actors:
            ray.kill(actor, no_restart=True)

    await call_in_thread(end)
