"""A connection to one Ray actor, which consists of actor calls.

    hello    returns the actor's greeting, or the reason why it refuses the caller
    push     sends frames; while too many calls are in progress, frames wait for the next one
    listen   returns when the actor has frames for the caller, or after `LISTEN_S`

On a duplex channel, one numbered call does the work of both `push` and `listen` (`actor_mailbox`).
The answer to `hello` says whether the actor offers that, as it always does to a client.

One call is always listening, and fails when the actor dies. A call that fails, or that Ray cannot
submit, breaks the channel, which then reconnects. Ray authenticates the calls. The greeting
contains the actor's identity and incarnation.
"""

import asyncio
import contextlib
import itertools
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, Protocol

import msgspec

from raycons.runtime.transport.actor_mailbox import LISTEN_S, MAX_HELD, numbered
from raycons.runtime.transport.contract import Greeting, Malformed, PeerId
from raycons.runtime.transport.fair_queue import CALL_BYTES, FairQueue
from raycons.runtime.transport.frame_receiver import Deliver, FrameReceiver, TransportContext
from raycons.runtime.transport.handshake import RejectionReason
from raycons.runtime.transport.links import same_incarnation
from raycons.runtime.transport.reconnect_queue import ReconnectQueue
from raycons.runtime.transport.tasks import start_task
from raycons.runtime.transport.versions import common_version, mismatch_reason
from raycons.runtime.transport.wire import encode_frame
from raycons.util.backoff import doubled

MAX_CALLS = MAX_HELD + 2  # in progress on one channel; later frames leave in the next one
# A distant actor gets up to this many more, or frames would wait for most of a round trip. They are
# spread over the round trip, and at least `MIN_GAP_S` apart, because each costs CPU time.
FAR_CALLS = 8
MIN_GAP_S = 0.01
CALL_DEADLINE_S = 3 * LISTEN_S  # a call that takes longer has failed

_call_numbers = itertools.count(1)  # shared, so that they also rise when a channel is replaced


class Reply(msgspec.Struct, frozen=True, array_like=True):
    """An actor's answer to every call of a channel."""

    greeting: Greeting  # of the actor as it is now, which reveals a restart
    refusal: str  # why the caller is refused; empty: it is admitted
    frames: bytes  # for the caller
    duplex: bool = False  # whether the caller should number its calls


encode_reply = msgspec.msgpack.Encoder().encode
decode_reply = msgspec.msgpack.Decoder(Reply).decode


class ActorMethods(NamedTuple):
    """The three calls, bound to a live handle; each returns an ObjectRef of an encoded Reply."""

    hello: Callable[[], Awaitable[bytes]]
    push: Callable[[bytes], Awaitable[bytes]]
    listen: Callable[[], Awaitable[bytes]] | None = None  # only for channels between members


class ChannelOwner(Protocol):
    """Owns the channel, and learns about its state."""

    def verify_peer(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        """Why the actor that answered is not the expected one; None: it is."""

    def channel_opened(self, id: PeerId, greeting: Greeting) -> Deliver:
        """The channel is up; returns the handler of its frames."""

    def channel_closed(self, id: PeerId, reason: str) -> None:
        """The channel broke, or could not be opened; the next attempt follows after a pause."""


class _ChannelBroken(Exception):
    """The channel cannot be used any more."""


def _is_interpreter_exiting(error: Exception) -> bool:
    """Whether Python refuses new work for its threads, because the process is ending.

    Ray Client's calls use such threads as well.
    """
    text = str(error) if isinstance(error, RuntimeError) else ""
    return text.startswith("cannot schedule new futures") or text.endswith("interpreter shutdown")


@dataclass(eq=False, repr=False)
class ActorChannel:
    """Keeps the channel up with one task; see the head of this file."""

    _id: PeerId
    _owner: ChannelOwner
    _connect: Callable[[], Awaitable[ActorMethods | None]]  # returns None if there is no actor
    _common: TransportContext
    _queue: ReconnectQueue | None = None  # to wait in while the actor is down

    def __post_init__(self) -> None:
        self.greeting: Greeting | None = None  # of the actor; None while the channel is down
        self.version = 0  # of the protocol on this channel; set with `greeting`
        self._who = f"the actor of member {self._id}"
        self._greeted = False  # whether the actor has answered the last hello
        self._calls: ActorMethods | None = None
        self._hurry = asyncio.Event()
        self._broken: asyncio.Future[str] = self._common.loop.create_future()
        self._gathered = FairQueue()
        self._under_way: set[asyncio.Task[None]] = set()
        self._duplex = False
        self._listening: deque[asyncio.Task[Reply]] = deque()  # in the order of the calls
        self._min_rtt_s = CALL_DEADLINE_S  # the fastest call; the actor holds most of them open
        self._pushed_at = 0.0
        self._pacing: asyncio.TimerHandle | None = None
        self._task = start_task(self._run(), f"line to member {self._id}")

    @property
    def has_stopped(self) -> bool:
        """Whether the channel will never open again."""
        return self._task.done() or self._task.cancelling() > 0

    def send(self, kind: int, group: int, body: bytes, stream: int = 0) -> None:
        """Gather one frame, or drop and count it."""
        common = self._common
        if self.greeting is None:
            common.counters["dropped_unreachable"] += 1
            return
        if len(body) > common.settings.max_frame_bytes:
            common.counters["dropped_oversize"] += 1
            return
        if self._gathered.size_bytes(stream) > common.settings.peer_buffer_bytes:
            common.counters["dropped_full"] += 1
            return
        if not self._gathered:
            common.turn.flush_later(self)
        incarnation = self.greeting.incarnation
        self._gathered.put(encode_frame(self.version, kind, group, incarnation, body), stream)

    def flush(self) -> None:
        """Push the gathered frames.

        If too many pushes are in progress, this is called again when one of them ends.
        """
        in_progress = self._listening if self._duplex else self._under_way
        while self._gathered and self._calls is not None:
            if len(in_progress) >= MAX_CALLS and not self._may_add_far_call(len(in_progress)):
                return
            self._pushed_at = self._common.loop.time()
            payload = self._gathered.take()
            self._common.counters["frames_sent"] += payload.frames
            self._common.counters["bytes_sent"] += len(payload.data)
            if self._duplex:
                self._begin_listening(self._calls, payload.data)
            else:
                task = self._common.loop.create_task(self._push(self._calls, payload.data))
                self._under_way.add(task)
                task.add_done_callback(self._under_way.discard)

    def retry_now(self) -> None:
        """The actor seems to answer again: retry now, without waiting for the pause to end."""
        self._hurry.set()

    def reset(self, reason: str) -> None:
        """The actor restarted or must not be used: start again with a hello."""
        if self.greeting is not None and not self._broken.done():
            self._broken.set_result(reason)

    def stop(self) -> None:
        """Close the channel; the owner is not called after this."""
        self._task.cancel()
        if self._queue is not None:
            self._queue.leave(self._hurry)
        self._forget()

    def hang_up(self) -> None:
        """Like `stop`, but also tell the actor to return no more frames through this channel."""
        if self._duplex and self._calls is not None:
            with contextlib.suppress(Exception):  # as in `_call`
                self._calls.hello()
        self.stop()

    def _may_add_far_call(self, in_progress: int) -> bool:
        """Whether a call beyond `MAX_CALLS` may start now; if it is too early, flush later."""
        far_calls = min(FAR_CALLS, int(self._min_rtt_s / MIN_GAP_S))
        if in_progress >= MAX_CALLS + far_calls or self._pacing is not None:
            return False
        loop = self._common.loop
        wait_s = self._pushed_at + self._min_rtt_s / far_calls - loop.time()
        if wait_s > 0:
            self._pacing = loop.call_later(max(wait_s, MIN_GAP_S), self._end_pacing)
        return wait_s <= 0

    def _end_pacing(self) -> None:
        self._pacing = None
        self.flush()

    def _begin_listening(self, calls: ActorMethods, frames: bytes = b"") -> None:
        async def listen() -> Reply:
            if self._duplex or calls.listen is None:
                return await self._call(calls.push, numbered(next(_call_numbers), frames))
            return await self._call(calls.listen)

        task = self._common.loop.create_task(listen())
        task.add_done_callback(partial(self._call_ended, self._broken))
        self._listening.append(task)

    @staticmethod
    def _call_ended(broken: asyncio.Future[str], task: asyncio.Task[Reply]) -> None:
        """Break the channel at once, because the actor may hold the older calls for long."""
        error = None if task.cancelled() else task.exception()
        if isinstance(error, _ChannelBroken) and not broken.done():
            broken.set_result(str(error))

    async def _push(self, calls: ActorMethods, frames: bytes) -> None:
        broken = self._broken
        try:
            self._check(await self._call(calls.push, frames))
        except _ChannelBroken as error:
            if not broken.done():
                broken.set_result(str(error))
            return
        except RuntimeError as error:
            if not _is_interpreter_exiting(error):
                raise
            return
        # This task still counts as a call in progress: remove it before looking for more frames.
        self._under_way.discard(asyncio.current_task())
        self.flush()

    async def _run(self) -> None:
        settings = self._common.settings
        pause_s = settings.first_backoff_s
        while True:
            began = self._common.loop.time()
            try:
                await self._attempt()
            except _ChannelBroken as error:
                self._forget()
                self._owner.channel_closed(self._id, str(error))
            except RuntimeError as error:
                if not _is_interpreter_exiting(error):
                    raise
                self._forget()
                return  # the owner has stopped listening
            lasted = self._common.loop.time() - began > settings.max_backoff_s
            if lasted:
                pause_s = settings.first_backoff_s
            self._hurry.clear()
            if self._queue is not None and (lasted or not self._greeted):
                await self._queue.wait(self._hurry)
                continue
            try:
                async with asyncio.timeout(pause_s * self._common.random.uniform(0.5, 1.0)):
                    await self._hurry.wait()
                pause_s = settings.first_backoff_s
            except TimeoutError:
                pause_s = doubled(pause_s, settings.max_backoff_s)

    async def _attempt(self) -> None:
        """Open the channel, and keep it up until it is stopped or raises _ChannelBroken."""
        self._greeted = False
        try:
            calls = await self._connect()
        except Exception as error:
            if _is_interpreter_exiting(error):
                raise
            raise _ChannelBroken(str(error)) from error
        if calls is None:
            raise _ChannelBroken(f"no actor is known for member {self._id}")
        reply = await self._call(calls.hello)
        self._greeted = True
        if self._queue is not None:
            self._queue.reached(self._hurry)
        if reply.refusal:
            self._common.counters.reject("refused_by_other", reply.refusal, self._who)
            raise _ChannelBroken(f"refused: {reply.refusal}")
        version = common_version(self._common.versions, reply.greeting.versions)
        if version is None:
            reason = mismatch_reason(self._common.versions, reply.greeting.versions)
            self._common.counters.reject("rejected_version", reason, self._who)
            raise _ChannelBroken(reason)
        refusal = self._owner.verify_peer(self._id, reply.greeting)
        if refusal is not None:
            self._common.counters.reject(refusal.counter, refusal.reason, self._who)
            raise _ChannelBroken(refusal.reason)
        self.greeting, self.version, self._calls = reply.greeting, version, calls
        self._duplex = reply.duplex
        self._broken = self._common.loop.create_future()
        self._common.counters["connections_opened"] += 1
        receiver = FrameReceiver(self._common)
        receiver.open(self._id, version, self._owner.channel_opened(self._id, reply.greeting))
        try:
            await self._listen(calls, receiver)
        finally:
            receiver.stop()

    async def _listen(self, calls: ActorMethods, receiver: FrameReceiver) -> None:
        while self._calls is calls:  # a handler of frames may stop the channel
            self.flush()
            if not self._listening:
                self._begin_listening(calls)
            oldest = self._listening[0]
            await asyncio.wait((oldest, self._broken), return_when=asyncio.FIRST_COMPLETED)
            if not oldest.done():
                raise _ChannelBroken(self._broken.result())
            reply = self._listening.popleft().result()
            self._check(reply)
            if self._duplex and len(reply.frames) >= CALL_BYTES:
                # More is probably waiting: let the actor send it while this side reads.
                while len(self._listening) < MAX_HELD:
                    self._begin_listening(calls)
            if reply.frames:
                try:
                    receiver.feed(reply.frames)
                except Malformed as error:
                    self._common.counters.reject("rejected_malformed", str(error), self._who)
                    raise _ChannelBroken(str(error)) from error

    async def _call(self, method: Callable[..., Awaitable[bytes]], *arguments: bytes) -> Reply:
        """Submit a call, and wait for its reply; raises _ChannelBroken if either step fails."""
        began = self._common.loop.time()
        try:
            async with asyncio.timeout(CALL_DEADLINE_S):
                reply = await method(*arguments)
            self._min_rtt_s = min(self._min_rtt_s, self._common.loop.time() - began)
            return decode_reply(reply)
        except TimeoutError as error:
            raise _ChannelBroken("a call was not answered in time") from error
        except msgspec.MsgspecError as error:
            raise _ChannelBroken(f"an invalid answer: {error}") from error
        except Exception as error:  # Ray Client also raises gRPC's errors, and plain Exception
            if _is_interpreter_exiting(error):
                raise
            # The first line names the error; the rest is Ray's advice for its own users.
            first_line, _, _ = str(error).partition("\n")
            raise _ChannelBroken(f"{type(error).__name__}: {first_line}") from error

    def _check(self, reply: Reply) -> None:
        if reply.refusal:
            raise _ChannelBroken(f"refused: {reply.refusal}")
        if self.greeting is None or not same_incarnation(reply.greeting, self.greeting):
            raise _ChannelBroken("the actor restarted")

    def _forget(self) -> None:
        self.greeting = None
        self._calls = None
        for task in (*self._under_way, *self._listening):
            task.cancel()
        self._under_way.clear()
        self._listening.clear()
        self._common.counters["dropped_unreachable"] += self._gathered.clear()
