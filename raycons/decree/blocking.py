"""Single-decree Paxos for ordinary, blocking code; thread-safe.

Each method waits for the one of `raycons.aio.synod`, which runs on the process's background loop.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Generic, Literal, Self, TypeVar, overload

from raycons.charts.chart import Chart  # noqa: F401 - see `forward`
from raycons.client.background import background
from raycons.client.forwarding import forward
from raycons.client.not_picklable import NotPicklable
from raycons.cluster.runtime.connecting import check_not_in_worker, join_or_start_ray
from raycons.consensus.quorum import QuorumSystem
from raycons.decree.arguments import check_timeout, settings_of_synod
from raycons.decree.handle import (
    PICKLE_ADVICE,
    AsyncAcceptor,
    AsyncHandle,
    AsyncLearner,
    AsyncProposer,
    AsyncSynod,
)
from raycons.decree.lifecycle import start_synod
from raycons.decree.spec import AcceptorStatus  # noqa: F401 - see `forward`
from raycons.forks import refuse_fork
from raycons.serialization.codecs import ValueCodec, codec_named

T = TypeVar("T")
V = TypeVar("V")


class _Handle(NotPicklable):
    def __init__(self, handle: Any) -> None:
        self._handle = handle
        self.id: int = handle.id
        self.name: str = handle.name

    crash = forward(AsyncHandle.crash)
    end = forward(AsyncHandle.end)

    def _wait(self, call: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
        return background().run(call(self._handle))

    def _display_name(self) -> str:
        return PICKLE_ADVICE

    def __repr__(self) -> str:
        return repr(self._handle)


class Acceptor(_Handle):
    """An acceptor, whose state is on disk and survives its process."""

    status = forward(AsyncAcceptor.status)


class Proposer(_Handle, Generic[V]):
    """A proposer; thread-safe, with one proposal at a time."""

    propose = forward(AsyncProposer[V].propose)


class Learner(_Handle, Generic[V]):
    """A learner, which finds the chosen value without a proposal."""

    learn = forward(AsyncLearner[V].learn)


class Synod(NotPicklable, Generic[V]):
    """Acceptors, proposers and learners that choose one value; made by `raycons.synod`."""

    def __init__(self, synod: AsyncSynod[V]) -> None:
        self._synod = synod
        self.acceptors = tuple(Acceptor(each) for each in synod.acceptors)
        self.proposers: tuple[Proposer[V], ...] = tuple(map(Proposer, synod.proposers))
        self.learners: tuple[Learner[V], ...] = tuple(map(Learner, synod.learners))

    @property
    def name(self) -> str:
        """The synod's unique name, which is also that of its data directories."""
        return self._synod.name

    chart = forward(AsyncSynod[V].chart)
    stop = forward(AsyncSynod[V].stop)

    def _wait(self, call: Callable[[AsyncSynod[V]], Coroutine[Any, Any, T]]) -> T:
        return background().run(call(self._synod))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    def __repr__(self) -> str:
        return repr(self._synod)

    def _display_name(self) -> str:
        return PICKLE_ADVICE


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

    Joins or starts a Ray like `raycons.start`. The actors end with this program, or with `stop`,
    which also deletes their data. Use the synod in a `with` statement.

    Args:
        acceptors: their number; 5 tolerate the loss of any 2, and 3 that of any 1.
        proposers: their number.
        learners: their number; 0 is enough, because proposers also return the chosen value.
        quorums: the quorum system; default: majorities.
        codec: the codec for values, as for `kv`: "bytes", "msgpack", "json", "cloudpickle".
        path: the root directory for data on each host; default: RAYCONS_HOME, else the user's data
            directory.
        loss: the share of messages to lose, for experiments.
        delay: (least, most) seconds by which to delay each message, for experiments.
        timeout: the seconds within which all actors must have started.

    Raises:
        BadArgument: an argument is invalid, or two quorums need not intersect.
        InsideRayWorker: called in a task or actor.
        ClusterError: Ray or a host failed, or the timeout passed.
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
