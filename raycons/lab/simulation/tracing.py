"""Records what the processes of a simulated group do, for charts.

A tracer wraps methods of the processes and of the network in one simulated world, without
changing what they do. Campaigns have no tracer, and so no cost from it.
"""

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any

from raycons.charts.events import LOCAL_IO, Event, Kind
from raycons.consensus.contract import Entry, Term
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.world import World
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder, member_label
from raycons.trace import spans
from raycons.trace.logs import encode_runs

TRACED_METHODS = (
    "start", "crash", "pause", "resume", "send", "event", "_receive", "_on_peer_lost", "_end_turn",
    "_serve", "respond", "sync", "_report_durable",
)  # fmt: skip
PAUSED = spans.PAUSED
MAX_RUNS = 32  # the newest; the player has room for fewer entries than that
GAP: Term = 0

Runs = list[tuple[Index, Term]]  # the first index and the term of consecutive entries


class LogTracer:
    """Follows a member's log across restarts. It reads no entries, which would affect the run."""

    def __init__(self, recorder: TraceRecorder) -> None:
        self._recorder = recorder
        self._version: object = None  # changes whenever the log does
        self._last: Index = 0
        self._runs: Runs = []
        self._text = ""
        self._chosen: Runs = []  # in MultiPaxos, up to
        self._decided: Index = 0  # this slot

    def on_opened(self, log: Any) -> None:
        """The member has read its log from its disk."""
        if isinstance(log, Slots):
            self._decided = min(self._decided, log.decided)
            self._chosen = [run for run in self._chosen if run[0] <= self._decided]
            log.decide = partial(self._decide, log.decide)  # type: ignore[method-assign]
        self.observe(log)

    def observe(self, log: Any) -> None:
        """Record the log, if it has changed."""
        is_paxos = isinstance(log, Slots)
        version = log.last_index, (log.open.copy() if is_paxos else log.last_term)
        if version == self._version:
            return
        self._version = version
        runs = (self._slot_runs(log) if is_paxos else log.term_starts())[-MAX_RUNS:]
        if runs != self._runs:
            self._runs, self._text = runs, encode_runs(runs)
        elif log.last_index == self._last:
            return
        self._last = log.last_index
        self._recorder.note(Kind.LOG, self._text, index=self._last)

    def _decide(self, decide: Callable[[], Entry]) -> Entry:
        entry = decide()
        self._decided = _extend(self._chosen, self._decided, entry)
        return entry

    def _slot_runs(self, log: Slots) -> Runs:
        runs, last = self._chosen[-MAX_RUNS:], self._decided
        for proposal in log.open_from(0):
            last = _extend(runs, last, proposal.entry)
        return runs if last == log.last_index else [*runs, (last + 1, GAP)]  # a snapshot


def _extend(runs: Runs, last: Index, entry: Entry) -> Index:
    """Add an entry to runs that end at `last`; returns their new end."""
    if entry.index > last + 1:
        runs.append((last + 1, GAP))
    if not runs or runs[-1][1] != entry.term:
        runs.append((entry.index, entry.term))
    return entry.index


def describe_cut(unreachable: Collection[EndpointId], members: int) -> str:
    """The outage of a member that cannot reach these others; "" unless they are most members."""
    if 2 * len(unreachable) < members:
        return ""
    return f"cut off from {', '.join(map(member_label, unreachable))}"


class GroupTracer:
    """Records these processes, which must not have started yet, and all that join later."""

    def __init__(
        self,
        world: World,
        network: Network,
        processes: Iterable[MemberProcess],
        make_recorder: Callable[[ReplicaId, Callable[[], float]], TraceRecorder] = TraceRecorder,
    ) -> None:
        self._make_recorder = make_recorder
        self._world = world
        self._network = network
        self._limit = float("inf")
        self.is_complete = True  # whether it is certain that no message was left out
        self._watched: dict[EndpointId, _ProcessTracer] = {}
        for process in processes:
            self._trace(process)
        _wrap_method(network, "add", self._on_endpoint_added)
        _wrap_method(network, "block", self._links_changed)
        _wrap_method(network, "unblock", self._links_changed)

    def histories(self) -> list[list[Event]]:
        """What each process did, in order.

        Messages in flight are received at time infinity, to distinguish them from lost ones.
        """
        late = []
        for (source, target), message in self._network.in_flight():
            if source in self._watched and target in self._watched:
                late.append(TraceRecorder(target, lambda: float("inf")))
                late[-1].received(source, message)
        self.limit_messages(self._limit)
        recorded = [list(watched.events) for watched in self._watched.values()]
        return recorded + [witness.take() for witness in late]

    def limit_messages(self, limit: float) -> None:
        """Record only so many further messages of each process."""
        for watched in self._watched.values():
            events = watched.witness.take(limit)
            watched.events += events
            self.is_complete &= sum(it.kind not in LOCAL_IO for it in events) < self._limit
        self._limit = limit

    def _trace(self, process: MemberProcess) -> None:
        recorder = self._make_recorder(process.address, lambda: self._world.now)
        self._watched[process.address] = _ProcessTracer(process, recorder)

    def _on_endpoint_added(self, add: Callable[[Any], None], endpoint: Any) -> None:
        if isinstance(endpoint, MemberProcess):
            self._trace(endpoint)
        add(endpoint)

    def _links_changed(self, change: Callable[..., None], *arguments: Any) -> None:
        change(*arguments)
        present = [id for id, watched in self._watched.items() if not watched.process.destroyed]
        for id in present:
            apart = [other for other in present if self._network.is_blocked(id, other)]
            self._watched[id].on_partitioned(describe_cut(apart, len(present)))


class _ProcessTracer:
    """Wraps the methods of a process: each method here receives the original of the same name."""

    def __init__(self, process: MemberProcess, witness: TraceRecorder) -> None:
        self.process = process
        self.witness = witness
        self.events: list[Event] = []  # taken from the witness
        self._log = LogTracer(self.witness)
        self._cut_off = ""  # from whom, in words, while it is disconnected from most members
        self._silence = ""  # why it is silent though it runs
        for name in TRACED_METHODS:
            _wrap_method(process, name, getattr(self, name))

    def start(self, start: Callable[[], None]) -> None:
        process = self.process
        if process.incarnation:
            self.witness.restarted()
        self._record_outage(self._cut_off)
        start()
        if process.engine is not None:
            status = process.engine.status(process.now)
            self.witness.role_changed(status["role"], status["term"], "started")
        if (replica := getattr(process, "replica", None)) is not None:
            self._log.on_opened(replica.log)

    def crash(self, crash: Callable[[], None]) -> None:
        if self.process.running:
            self.witness.note(Kind.CRASHED)
            self._silence = ""
        crash()

    def pause(self, pause: Callable[[], None]) -> None:
        if self.process.running:
            self._record_outage(PAUSED)
        pause()

    def resume(self, resume: Callable[[], None]) -> None:
        if self.process.running:
            self._record_outage(self._cut_off)
        resume()

    def on_partitioned(self, cut_off: str) -> None:
        """Record the result of `describe_cut`."""
        self._cut_off = cut_off
        if self.process.running and not self.process.paused:
            self._record_outage(self._cut_off)

    def _record_outage(self, why: str) -> None:
        if why != self._silence:
            self._silence = why
            self.witness.note(Kind.CUT if why else Kind.HEALED, why or "is back")

    def send(self, send: Callable[..., None], to: ReplicaId, message: Any) -> None:
        self.witness.sent(self._address(to), message)
        send(to, message)

    def _receive(
        self, receive: Callable[..., None], sender: ReplicaId, message: Any, now: float
    ) -> None:
        self.witness.received(self._address(sender), message)
        receive(sender, message, now)

    def _serve(self, serve: Callable[..., None], client: int, message: Any, now: float) -> None:
        self.witness.requested(self.process._endpoints.get(client, 0), message)
        serve(client, message, now)

    def respond(self, respond: Callable[..., None], client: int, message: Any) -> None:
        self.witness.replied(self.process._endpoints.get(client, 0), message)
        respond(client, message)

    def sync(self, sync: Callable[[int], None], number: int) -> None:
        self.witness.sync_requested(number)
        sync(number)

    def _report_durable(self, report: Callable[..., None], number: int, now: float) -> None:
        self.witness.synced(number)
        report(number, now)

    def _on_peer_lost(self, lose: Callable[..., None], peer: ReplicaId, now: float) -> None:
        self.witness.lost(peer)
        lose(peer, now)

    def _address(self, peer: ReplicaId) -> EndpointId:
        """The address of the process that is connected under this id."""
        return self.process._peers.get(peer, peer)

    def event(self, event: Callable[..., None], name: str, fields: dict[str, Any]) -> None:
        self.witness.event(name, fields)
        event(name, fields)

    def _end_turn(self, end_turn: Callable[[float], None], now: float) -> None:
        end_turn(now)
        if (replica := getattr(self.process, "replica", None)) is not None:
            self._log.observe(replica.log)
            self.witness.committed(replica.commit)


def _wrap_method(owner: Any, name: str, watcher: Callable[..., None]) -> None:
    setattr(owner, name, partial(watcher, getattr(owner, name)))
