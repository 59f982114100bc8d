"""Limits in bytes that even the simulator's small values reach, in some seeds.

Members apply backpressure at megabytes, and values of that size would make a seed far too slow.
The limits are constants of the shipped modules, so a run replaces them in its whole process, and
restores them when it ends. Meanwhile it counts how often they take effect.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from random import Random
from types import ModuleType
from typing import Any, NamedTuple

from raycons.consensus.paxos.caspaxos import acceptor, proposer, rounds, window
from raycons.consensus.paxos.multipaxos import proxy
from raycons.runtime.member.caspaxos import backlog, bundles, read_pacing, register_storage, service
from raycons.runtime.member.serving import command_pacing, pacing
from raycons.runtime.member.serving.pending_polls import PendingPolls
from raycons.runtime.member.serving.send_window import SendWindow

SHARE_OF_LIMITS = 0.8  # the probability that such a seed lowers a given limit


class ByteLimit(NamedTuple):
    """A constant that a seed may lower."""

    modules: tuple[ModuleType, ...]  # all that read it
    sizes: tuple[float, ...]  # to draw from, in multiples of the seed's larger values


LIMITS = {
    "TURN_BYTES": ByteLimit((pacing, command_pacing), (0.1, 1, 4)),
    "TOTAL_BYTES": ByteLimit((pacing, command_pacing), (2, 32)),
    "HEAVY_BYTES": ByteLimit((command_pacing,), (0.1, 0.5)),
    "COMMAND_BYTES": ByteLimit((command_pacing,), (0.1, 1)),
    "MAX_HELD_BYTES": ByteLimit((command_pacing,), (2, 32)),
    "MAX_CHOSEN_BYTES": ByteLimit((proxy,), (1, 8)),
    # CASPaxos
    "SMALL_BYTES": ByteLimit((acceptor, proposer, rounds, backlog, service), (0.5, 2)),
    "WINDOW_BYTES": ByteLimit((window,), (1, 8)),
    "LISTED_BYTES": ByteLimit((acceptor,), (0.5, 4)),
    "MAX_CACHED_BYTES": ByteLimit((rounds, register_storage), (2, 16)),
    "CACHE_BYTES": ByteLimit((rounds, register_storage), (16, 64)),
    "BATCH_BYTES": ByteLimit((backlog,), (2, 8)),
    "BACKLOG_BYTES": ByteLimit((backlog,), (64, 256)),
    "MAX_BUNDLE_BYTES": ByteLimit((bundles,), (2, 16)),
    "SMALL_ANSWER_BYTES": ByteLimit((service,), (0.1, 1)),
    "ANSWER_BYTES": ByteLimit((read_pacing,), (0.5, 2)),
    "RESERVED_BYTES": ByteLimit((read_pacing,), (1, 8)),
    "MAX_WAITING_BYTES": ByteLimit((service,), (2, 32)),
}


def draw_byte_limits(random: Random, value_bytes: int) -> dict[str, int]:
    """The constants that a seed lowers, and their values."""
    return {
        name: round(value_bytes * random.choice(limit.sizes))
        for name, limit in LIMITS.items()
        if random.random() < SHARE_OF_LIMITS
    }


@contextmanager
def lowered_limits(limits: Mapping[str, int], counts: Counter[str]) -> Iterator[None]:
    """A context in which these limits apply, and their effects are added to `counts`."""
    with ExitStack() as undo:

        def replace(owner: object, name: str, value: object) -> None:
            undo.callback(setattr, owner, name, getattr(owner, name))
            setattr(owner, name, value)

        for name, size_bytes in limits.items():
            for module in LIMITS[name].modules:
                replace(module, name, size_bytes)
        for owner, name, event in _PROBES if limits else ():
            replace(owner, name, _counting(getattr(owner, name), event, counts))
        yield


# Takes the result of a call and its arguments; returns the event to count, if there is one.
_Probe = Callable[..., str | None]


def _counting(
    function: Callable[..., Any], probe: _Probe, counts: Counter[str]
) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        result = function(*arguments)
        if event := probe(result, *arguments):
            counts[event] += 1
        return result

    return call


def _if_true(event: str) -> _Probe:
    return lambda result, *_: event if result else None


def _dequeued(request: object, pacer: Any, client: int) -> str:
    match pacer._handle.__self__:
        case command_pacing.CommandPacer():
            return "commands held"
        case PendingPolls():
            return "polls queued"
        case _:
            return "reads queued"


def _read_cut(fitting: Any, queries: Any, size_of: object) -> str | None:
    return "reads cut" if len(fitting[0]) < len(queries) else None


def _window_full(_: None, values: window.ValueWindow, *arguments: object) -> str | None:
    return "value window full" if values._waiting else None


_PROBES: tuple[tuple[object, str, _Probe], ...] = (
    (pacing.AnswerPacer, "_take_next", _dequeued),
    (command_pacing, "_shortened", _if_true("commands cut")),
    (SendWindow, "take_lost", _if_true("snapshot pieces repeated")),
    (service, "queries_that_fit", _read_cut),
    (service.RegisterService, "_restarts", _if_true("reads restarted")),
    (backlog.Backlog, "defers", _if_true("acceptor requests deferred")),
    (window.ValueWindow, "advance", _window_full),
)
