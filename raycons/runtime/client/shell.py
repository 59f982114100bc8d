"""The client for asyncio: its operations, each with a future, and its leases."""

import asyncio
from _thread import get_ident
from asyncio import Future
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import msgspec

from raycons import errors
from raycons.runtime.client.claims.direct_claims import DirectClaims
from raycons.runtime.client.claims.lease_manager import LeaseManager
from raycons.runtime.client.discovery import Rediscover
from raycons.runtime.client.driver import ClientDriver
from raycons.runtime.client.names import check_names
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.calls import PendingOperation, operation_bytes
from raycons.runtime.client.requests.direct_calls import DirectCommand
from raycons.runtime.client.requests.follower_reads import SessionPosition, StalenessBound
from raycons.runtime.client.requests.pending import COORDINATION_TYPES
from raycons.runtime.client.requests.receivers import ResultReceiver, range_result
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shared_polls import SharedLongPolls
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import (
    LONG_POLL_S,
    Action,
    ArchiveRequest,
    GetStatus,
    MembershipChanged,
    ReadLevel,
    StatusReply,
    VerifyRequest,
)
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.coordination import ChangesDone, ChangesPart, GetChanges
from raycons.runtime.state_machines.kv.formats import AnyOperation, Question
from raycons.runtime.state_machines.kv.objects import AwaitCondition
from raycons.runtime.transport.contract import Address, MakeTransport, PeerId
from raycons.runtime.transport.deferred_client import DeferredClientTransport
from raycons.util.numeric import real_number

MAX_TIMEOUT_S = 1e9
QUESTION_S = 2 * LONG_POLL_S  # the timeout of a question, which is then asked again


async def _nothing() -> None:
    pass


class AsyncClient(ClientDriver):
    """A client of one cluster on the running event loop; see `raycons.runtime.transport.contract`.

    Args:
        transport: makes the connection layer; called once, with this client as its handler.
        members: where the members listen, as far as known at the start.
        rediscover: finds the members' addresses when a caller waits and no known member works.
        settings: bounds and timings.
        seed: for the jitter and the nonces; None: from the operating system.
        cluster: its uuid, if known: a lock guards only writes to its own cluster.
        home: this host, as in the members' addresses.
    """

    def __init__(
        self,
        transport: MakeTransport,
        members: Mapping[PeerId, Address],
        rediscover: Rediscover | None = None,
        settings: ClientSettings | None = None,
        seed: int | None = None,
        cluster: str = "",
        home: str | None = None,
    ) -> None:
        self.cluster = cluster
        self._coordinator: LeaseManager | None = None
        self.companions: dict[type, Any] = {}  # what higher layers keep as long as this client
        # Called while operations still work, with the reason if there is no cluster any more.
        self.before_close: list[Callable[[errors.ClusterLost | None], Awaitable[None]]] = []
        # The reads that tell new watches where they begin; see `kv.watch.WatchStart`. Each counts
        # itself until it ends, and the writes that wait for it.
        self.watch_starts: dict[asyncio.Task[int], int] = {}
        self._changes: SharedLongPolls[GetChanges] = SharedLongPolls(
            partial(self.ask, timeout_s=QUESTION_S)
        )
        super().__init__(transport, members, rediscover, settings, seed, home)

    async def submit(self, operation: AnyOperation, timeout_s: float | None = None) -> Any:
        """Carry out `operation` exactly once; `timeout_s` None: as in the settings.

        Raises:
            NotApplied: (`Overloaded`, `Unavailable`, `Closed`) it had no effect.
            OutcomeUnknown: it may have taken effect, or may still do so.
            Refused: the store's rules do not allow it.
            Unsupported: a member cannot decode it yet, or it needs a log and the protocol has none.
        """
        return await self._outcome(self.begin(operation, timeout_s))

    async def ask(self, question: Question | AwaitCondition, timeout_s: float | None = None) -> Any:
        """The leader's reply to `question`; one that waits for news needs QUESTION_S."""
        return await self._outcome(self.begin_question(question, timeout_s))

    @contextmanager
    def outside_window(self, question: AwaitCondition) -> Iterator[None]:
        """In this block, the question takes no room from the calls that could answer it."""
        size_bytes = operation_bytes(question)
        self._core.extend_limits(1, size_bytes)
        try:
            yield
        finally:
            self._core.extend_limits(-1, -size_bytes)

    async def adopt(self, command: DirectCommand, timeout_s: float) -> Any:
        """As `submit`, after a first attempt that a thread has sent."""
        done = self._new_future()
        [pending] = self.begin_adopted(command, timeout_s, [done])
        return await self._outcome(pending, done)

    def changes(self, question: GetChanges) -> Future[ChangesDone | ChangesPart]:
        """As `ask`, for watches: those that wait for the same changes share a question."""
        answer = self._own_future()
        self._changes.ask(question, answer)
        return answer

    async def read(
        self,
        query: commands.Range,
        level: ReadLevel | StalenessBound,
        timeout_s: float | None = None,
    ) -> tuple[commands.RangeDone, float]:
        """Read; returns the result and its maximum age in seconds (0.0: it is current).

        Raises:
            Unavailable: no member answered within the timeout.
            Compacted, FutureRevision: the requested revision is no longer, or not yet, readable.
        """
        return range_result(await self._outcome(self.begin_read(query, level, timeout_s)))

    # One more coroutine would take a tenth of an operation's time. So frequent operations await the
    # future directly, `begin(...).done`, and pass its exception to `handle_wait_error`.

    def begin(
        self,
        operation: AnyOperation,
        timeout_s: float | None = None,
        done: ResultReceiver | None = None,
    ) -> PendingOperation:
        """The first half of `submit`: `done` gets the result; None: a new future."""
        if get_ident() != self._thread or not self._is_running():
            self._follow_loop()
        if type(operation) in COORDINATION_TYPES:
            check_names(operation, self.settings.max_key_bytes)
            self._join_turn()  # the time of a lease is short, and the turn may have been long
        elif not self._turn_begun or self._answered:
            self._join_turn()
        deadline = self._due if timeout_s is None else self._deadline(timeout_s)
        pending = self._core.submit(operation, deadline, done or self._new_future())
        if self._core.fills_frame(pending):
            self._send_frame(pending)
        return pending

    def begin_adopted(
        self, command: DirectCommand, timeout_s: float, dones: Sequence[Future[Any]]
    ) -> list[PendingOperation]:
        """The first half of `adopt`; the thread's reply may complete `dones` at once."""
        self.direct.close()
        try:
            self._join_turn()
            return self._core.adopt(command, command.sent_at + timeout_s, dones, self._now)
        except errors.NotApplied as error:
            raise outcome.not_adopted_error(error) from error
        finally:
            command.session.finish(command)

    def begin_read(
        self,
        query: commands.Range,
        level: ReadLevel | StalenessBound,
        timeout_s: float | None = None,
        done: ResultReceiver | None = None,
    ) -> PendingOperation:
        """The first half of `read`, which `range_result` completes; see `begin`."""
        if get_ident() != self._thread or not self._is_running():
            self._follow_loop()
        if not self._turn_begun or self._answered:
            self._join_turn()
        deadline = self._due if timeout_s is None else self._deadline(timeout_s)
        pending = self._core.read(query, level, deadline, done or self._new_future())
        if self._core.fills_frame(pending):
            self._send_frame(pending)
        return pending

    def begin_question(
        self, question: Question | AwaitCondition, timeout_s: float | None = QUESTION_S
    ) -> PendingOperation:
        """Ask a question that the leader answers when there is news: `done` is the future of the
        reply.
        """
        check_names(question, self.settings.max_key_bytes)
        done = self._own_future()
        self._join_turn()
        return self._core.ask(question, self._deadline(timeout_s), done)

    def report_held_leases(self, data: bytes) -> None:
        """Report what this client holds to all members, now and when it connects to them."""
        if not self._closed:
            self._begin_turn()
            self._core.report_held_leases(data)

    def handle_wait_error(self, pending: PendingOperation, error: BaseException) -> None:
        """Handle the `error` that ended the wait for an operation; raises a more precise one if
        known.
        """
        if self._lost is None:
            if isinstance(error, asyncio.CancelledError):
                self._begin_turn()
                self._core.cancel(pending)
        elif isinstance(error, errors.RayconsError):
            raise errors.ClusterLost(*self._lost.args) from error  # with a cause of its own

    async def change_members(
        self, action: Action, based_on: int = 0, timeout_s: float | None = None
    ) -> MembershipChanged:
        """Change the members, unless the configuration has changed since index `based_on`.

        Raises:
            ConfigurationChanged, ChangeInProgress, NoSuchMember, LastVoter: nothing was changed.
            NotApplied, OutcomeUnknown: as for any operation.
        """
        done = self._own_future()
        self._join_turn()
        pending = self._core.change_members(action, based_on, self._deadline(timeout_s), done)
        managed: MembershipChanged = await self._outcome(pending)
        return managed

    async def inspect(
        self,
        member: PeerId | None = None,
        *,
        digest: bool = False,
        behind: bytes | None = None,
        copy: tuple[int, int] = (0, 0),
        history: bool = False,
        archive: ArchiveRequest | None = None,
        verify: VerifyRequest | None = None,
        local: bool = False,
        timeout_s: float | None = None,
    ) -> dict[str, Any]:
        """The status of `member` (None: the leader; 0: any member); see `runtime.cluster.status`.

        With `digest`, it includes a digest of the member's state. In a cluster of registers,
        `behind` requests some of the registers after that key
        (`raycons.runtime.member.caspaxos.listing`). `copy` requests a piece of a copy of the state
        instead: the copy's id, and the piece; with `history`, it includes that, and with `local`,
        it needs no quorum. `archive` is a request about the cluster's archive, and `verify` one
        about the integrity of the member's data.

        Raises:
            Unavailable: the member did not answer within the timeout.
        """
        done = self._own_future()
        self._join_turn()
        pending = self._core.inspect(
            member,
            GetStatus(0, digest, behind, *copy, history, archive, verify=verify, local=local),
            self._deadline(timeout_s),
            done,
        )
        inspected: StatusReply = await self._outcome(pending)
        return msgspec.msgpack.decode(inspected.status, type=dict[str, Any])

    @property
    def coordinator(self) -> LeaseManager:
        """The leases and claims of this client; raises WrongEventLoop, and Closed."""
        if asyncio.get_running_loop() is not self._loop:
            raise outcome.wrong_loop_error()
        if self._coordinator is None:
            self._coordinator = LeaseManager(self)
        return self._coordinator

    @property
    def direct_claims(self) -> DirectClaims | None:
        """The same for other threads; None before the first use of `coordinator`."""
        coordinator = self._coordinator
        return None if coordinator is None else coordinator.direct

    @property
    def session_position(self) -> SessionPosition:
        """What this client has seen or written, for another one that continues its session."""
        return self._core.seen.position

    def continue_session(self, mark: SessionPosition) -> None:
        """Continue the session of another client; call it on this client's loop."""
        self._core.seen.merge(mark, boottime())

    def clone(self) -> AsyncClient | None:
        """A new client of the known members, on the running loop; None if none were ever found."""
        late = self._transport
        make = late.make if isinstance(late, DeferredClientTransport) else self._make_transport
        return None if make is None else AsyncClient(make, self.members, settings=self.settings)

    async def _finish_work(self) -> None:
        for call in self.before_close:
            await call(self._lost)
        await self.end_claims()

    def end_claims(self) -> Coroutine[Any, Any, None]:
        """End all leases, and what is held under them; new ones can begin at once."""
        coordinator, self._coordinator = self._coordinator, None
        return _nothing() if coordinator is None else coordinator.close(self._lost)

    def _deadline(self, timeout_s: float | None) -> float:
        seconds = self.settings.timeout_s if timeout_s is None else real_number(timeout_s)
        if seconds is None or not (timeout_s is None or 0.0 < seconds < MAX_TIMEOUT_S):
            raise errors.BadArgument(
                f"timeout is {timeout_s!r}; expected a positive number of seconds, or None for "
                f"the handle's default ({self.settings.timeout_s:g} s)"
            )
        return self._now + seconds

    def _follow_loop(self) -> None:
        """Raise WrongEventLoop, unless the client's loop has moved to this thread.

        The threads of a batch's worker take turns at running one loop.
        """
        if asyncio._get_running_loop() is not self._loop:
            raise outcome.wrong_loop_error()
        self._thread = get_ident()

    def _own_future(self) -> Future[Any]:
        """A future for an outcome; raises WrongEventLoop."""
        if get_ident() != self._thread or not self._is_running():
            self._follow_loop()
        return self._new_future()

    async def _outcome(self, pending: PendingOperation, done: Future[Any] | None = None) -> Any:
        try:
            result = await (done or pending.done)
        except BaseException as error:
            self.handle_wait_error(pending, error)
            raise
        if type(result) is commands.Failed:
            raise outcome.failure_to_exception(result)
        return result
