"""Single-decree Paxos for ordinary, blocking code; thread-safe.

Each method waits for the one of `raycons.aio.synod`, which runs on the process's background loop.
"""

import os
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Literal, Self, overload

from raycons.charts.chart import Chart  # noqa: F401 - see `forward`
from raycons.consensus.quorum import QuorumSystem
from raycons.runtime.client.background import background
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.cluster.ray_connection.connecting import check_not_in_worker, join_or_start_ray
from raycons.runtime.forks import refuse_fork
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.single_paxos.arguments import check_timeout, settings_of_synod
from raycons.runtime.single_paxos.handle import (
    PICKLE_ADVICE,
    AsyncAcceptor,
    AsyncHandle,
    AsyncLearner,
    AsyncProposer,
    AsyncSynod,
)
from raycons.runtime.single_paxos.lifecycle import start_synod
from raycons.runtime.single_paxos.spec import AcceptorStatus  # noqa: F401 - see `forward`


class _Blocking(NotPicklable):
    _handle: Any  # for asyncio

    def _wait[T](self, call: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
        return background().run(call(self._handle))

    def _display_name(self) -> str:
        return PICKLE_ADVICE

    def __repr__(self) -> str:
        return repr(self._handle)


class _Handle(_Blocking):
    def __init__(self, handle: Any) -> None:
        self._handle = handle
        self.id: int = handle.id
        self.name: str = handle.name

    crash = forward(AsyncHandle.crash)
    end = forward(AsyncHandle.end)


class Acceptor(_Handle):
    """An acceptor. Its state is stored on disk and survives a crash."""

    status = forward(AsyncAcceptor.status)


class Proposer[V](_Handle):
    """A proposer. It is thread-safe, and runs one proposal at a time."""

    propose = forward(AsyncProposer[V].propose)


class Learner[V](_Handle):
    """A learner, which discovers the chosen value without proposing one."""

    learn = forward(AsyncLearner[V].learn)


class Synod[V](_Blocking):
    """Acceptors, proposers and learners that choose one value; returned by `raycons.synod`."""

    def __init__(self, synod: AsyncSynod[V]) -> None:
        self._handle: AsyncSynod[V] = synod
        self.acceptors = tuple(Acceptor(each) for each in synod.acceptors)
        self.proposers: tuple[Proposer[V], ...] = tuple(map(Proposer, synod.proposers))
        self.learners: tuple[Learner[V], ...] = tuple(map(Learner, synod.learners))

    @property
    def name(self) -> str:
        """The synod's unique name, which also names its data directories."""
        return self._handle.name

    chart = forward(AsyncSynod[V].chart)
    stop = forward(AsyncSynod[V].stop)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()


@overload
def synod(
    acceptors: int = ...,
    proposers: int = ...,
    learners: int = ...,
    *,
    quorums: QuorumSystem | None = ...,
    codec: Literal["bytes"] = ...,
    path: str | os.PathLike[str] | None = ...,
    loss: float = ...,
    delay: tuple[float, float] = ...,
    timeout: float = ...,
) -> Synod[bytes]: ...
@overload
def synod(
    acceptors: int = ...,
    proposers: int = ...,
    learners: int = ...,
    *,
    quorums: QuorumSystem | None = ...,
    codec: str | ValueCodec[Any],
    path: str | os.PathLike[str] | None = ...,
    loss: float = ...,
    delay: tuple[float, float] = ...,
    timeout: float = ...,
) -> Synod[Any]: ...
def synod(
    acceptors: int = 5,
    proposers: int = 2,
    learners: int = 1,
    *,
    quorums: QuorumSystem | None = None,
    codec: Any = "bytes",
    path: str | os.PathLike[str] | None = None,
    loss: float = 0.0,
    delay: tuple[float, float] = (0.0, 0.0),
    timeout: float = 60.0,
) -> Synod[Any]:
    """Start single-decree Paxos: actors that choose a single value.

    Connects to Ray or starts it, like `raycons.start`. The actors run until this program exits or
    you call `stop`, which also deletes their data. Use the synod in a `with` statement.

    Args:
        acceptors: the number of acceptors. Five tolerate any two failures, and three tolerate one.
        proposers: the number of proposers.
        learners: the number of learners. Can be 0, because proposers also return the chosen value.
        quorums: the quorum system; default: majorities.
        codec: the codec for values, as for `kv`: "bytes", "msgpack", "json", "cloudpickle".
        path: the data root on each host. Defaults to RAYCONS_HOME if it is set, and the user's data
            directory otherwise.
        loss: the fraction of messages to drop, for experiments.
        delay: the (min, max) delay of each message in seconds, for experiments.
        timeout: how many seconds to wait for all actors to start.

    Raises:
        BadArgument: an argument is invalid, or two quorums are not guaranteed to intersect.
        InsideRayWorker: called in a task or actor.
        ClusterError: Ray or a host failed, or the timeout expired.
        StoreError: a disk failed.
    """
    refuse_fork("raycons.synod")
    check_not_in_worker("raycons.synod")
    settings = settings_of_synod(
        acceptors=acceptors,
        proposers=proposers,
        learners=learners,
        quorums=quorums,
        path=path,
        loss=loss,
        delay=delay,
    )
    timeout = check_timeout(timeout)
    used = codec_named(codec)
    join_or_start_ray()
    return Synod(background().run(start_synod(settings, used, timeout)))
