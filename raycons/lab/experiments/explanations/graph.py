"""Links each output of a process to its inputs, and each received message to its sender.

An order of records is used only within one process, or along messages. So the clocks of different
hosts affect durations, but not the path.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from itertools import batched
from operator import attrgetter
from typing import Any

import msgspec

from raycons.lab.experiments.explanations import recorder as actions
from raycons.lab.experiments.explanations.recorder import FIELDS, RECEIVED, SENT, Recording
from raycons.trace.pairing import MAX_CLOCK_SKEW_S

AT, INDEX = attrgetter("at_s"), attrgetter("index")
Link = tuple[int, int]  # the sender and the receiver


@dataclass(slots=True, eq=False, repr=False)
class Record:
    """An input or an output of a process."""

    action: int
    at_s: float
    process: int
    index: int  # in its process
    peer: int
    key: Any  # of a message, a sync or an operation
    text: str = ""
    request: int | None = None
    # Of an output: the inputs that may have enabled it. Of an input: the outputs that it completes.
    causes: Sequence[Record] = ()
    effects: tuple[Record, ...] = ()  # the reverse; of several inputs, only the first has them
    partner: Record | None = None  # at a client: the reply to a request, and the reverse
    is_behind: bool = False  # an operation began while its connection waited for a reply
    began_s: float = 0.0  # of a finished sync
    busy_s: float = 0.0  # the time that the process has spent in steps until then

    @property
    def topic(self) -> str:
        """What messages of the same type have in common: the first word."""
        return self.text.partition(" ")[0]

    @property
    def was_refused(self) -> bool:
        """Whether it is a client's request, and the member has refused it."""
        return self.partner is not None and self.partner.text == "refusal"


class Graph:
    """The records of all processes, on the clients' clock."""

    def __init__(self, recording: Recording) -> None:
        self.gaps = sorted(recording.gaps)
        self.records: dict[int, list[Record]] = {}
        self.syncs: dict[int, list[Record]] = defaultdict(list)  # the finished ones
        self.operations: dict[tuple[int, float], list[Record]] = defaultdict(list)
        self.sent: dict[Link, list[Record]] = defaultdict(list)
        self.transit_s: dict[Link, float] = {}  # the shortest
        for process, chunks in recording.chunks.items():
            self.records[process] = _read(process, chunks, recording.offsets_s.get(process, 0.0))
            (self._link_steps if process > 0 else self._link_requests)(self.records[process])
        if recording.offsets_s:  # a simulation has one clock, and one name for each client
            self._name_clients()
        self._pair_messages()
        if recording.offsets_s:
            self._align_clocks()
        self.delivered = {
            link: [it for it in sent if it.effects] for link, sent in self.sent.items()
        }
        self.lost = {
            link: [it for it in sent if not it.effects] for link, sent in self.sent.items()
        }

    def _link_steps(self, records: list[Record]) -> None:
        causes: Sequence[Record] = ()
        turn: list[Record] = []
        syncs: list[Record] = []  # requests that no sync has covered yet
        held: dict[int, Record] = {}
        busy_s = last_s = began_s = synced_s = 0.0
        for record in records:
            action = record.action
            if action in (SENT, actions.SYNC, actions.HELD):
                record.causes = causes
                if causes:
                    causes[0].effects += (record,)
                if action == actions.SYNC:
                    syncs.append(record)
                elif action == actions.HELD:
                    held[record.key] = record
            elif action == actions.TURN:
                causes, turn = turn, []
            elif action == actions.IGNORED:
                del turn[-1:]
            elif action == actions.STARTED:
                causes, turn, syncs = (), [], []
            else:
                causes, last_s = (record,), record.at_s
                turn.append(record)
            if action == actions.SYNCED:
                record.causes = [it for it in syncs if it.key <= record.key]
                syncs = syncs[len(record.causes) :]
                began_s = max(synced_s, (record.causes or [record])[0].at_s)
                record.began_s, synced_s = began_s, record.at_s
                self.syncs[record.process].append(record)
            elif action == actions.RELEASED and record.key in held:
                record.causes, record.began_s = (held.pop(record.key),), began_s
            if action in (actions.SYNCED, actions.RELEASED):
                for request in record.causes:
                    request.effects = (record,)
            if causes:
                busy_s, last_s = busy_s + record.at_s - last_s, record.at_s
            record.busy_s = busy_s

    def _link_requests(self, records: list[Record]) -> None:
        unanswered: dict[int | None, Record] = {}
        reply: Sequence[Record] = ()
        newest = None
        for record in records:
            if record.action == SENT and record.request is not None:
                newest = unanswered[record.request] = record
            elif record.action == RECEIVED:
                if request := unanswered.pop(record.request, None):
                    request.partner, record.partner, reply = record, request, (record,)
            elif record.action in (actions.BEGAN, actions.ENDED):
                record.causes, record.is_behind = reply, bool(newest and not newest.partner)
                self.operations[record.peer, record.key].append(record)

    def _name_clients(self) -> None:
        """A member numbers its clients itself, so find each by the messages that they share."""
        at_clients = defaultdict(list)
        for process, records in self.records.items():
            for record in records if process < 0 else ():
                if record.request is not None:  # a `Node` may answer a request to another member
                    at_clients[record.peer, record.key].append(record)
        for process, records in self.records.items():
            by_client, starts = defaultdict(list), 0
            for record in records if process > 0 else ():
                starts += record.action == actions.STARTED
                if record.peer < 0:
                    by_client[starts, record.peer].append(record)
            for messages in by_client.values():
                votes = Counter(  # different clients can send equal reads
                    min((abs(it.at_s - other.at_s), other.process) for other in equal)[1]
                    for it in messages
                    if (equal := at_clients.get((process, it.key)))
                )
                client = max(votes, key=votes.__getitem__, default=0)
                for record in messages:
                    record.peer = client

    def _pair_messages(self) -> None:
        received = defaultdict(list)
        for process, records in self.records.items():
            for record in records:
                if record.action == SENT:
                    self.sent[process, record.peer].append(record)
                elif record.action == RECEIVED:
                    received[record.peer, process].append(record)
        for link, arrivals in received.items():
            for sent, arrival in _pairs(self.sent.get(link, []), arrivals):
                sent.effects, arrival.causes = (arrival,), (sent,)
                transit_s = arrival.at_s - sent.at_s
                self.transit_s[link] = min(transit_s, self.transit_s.get(link, math.inf))

    def _align_clocks(self) -> None:
        """Correct the estimated offsets of members until no message arrives before it is sent."""
        shifts_s = dict.fromkeys(self.records, 0.0)
        for _ in shifts_s:
            for (sender, receiver), transit_s in self.transit_s.items():
                if (early_s := shifts_s[sender] - shifts_s[receiver] - transit_s) > 0:
                    moved, by_s = (receiver, early_s) if receiver > 0 else (sender, -early_s)
                    shifts_s[moved] += by_s
        for process, shift_s in shifts_s.items():
            for record in self.records[process] if shift_s else ():
                record.at_s += shift_s
                record.began_s += shift_s
        for sender, receiver in self.transit_s:
            self.transit_s[sender, receiver] += shifts_s[receiver] - shifts_s[sender]

    def reach(self, request: Record) -> dict[int, Record]:
        """The first input of each member that happens after this one, in Lamport's sense."""
        reached: dict[int, Record] = {}
        arrivals = [(request.at_s, request.process, request.index, request)]
        while arrivals:
            _, member, index, arrival = heappop(arrivals)
            if reached.setdefault(member, arrival) is not arrival:
                continue
            for peer in self.records:
                sent = self.delivered.get((member, peer)) if peer > 0 else None
                if sent and peer not in reached and sent[-1].index > index:
                    first = sent[bisect_right(sent, index, key=INDEX)].effects[0]
                    heappush(arrivals, (first.at_s, peer, first.index, first))
        return reached

    def busy_s(self, since_s: float, arrival: Record) -> float:
        """How long the receiver spent in earlier steps between that time and the arrival."""
        records = self.records[arrival.process]
        place = bisect_left(records, since_s, hi=arrival.index, key=AT)
        return arrival.busy_s - records[place].busy_s


def descendants(first: Record, until_s: float) -> Iterator[Record]:
    """What an input led to at the members, in time order, with one message per link and type."""
    seen, waiting = set(), [(first.at_s, first.process, first.index, first)]
    while waiting:
        *_, record = heappop(waiting)
        yield record
        for it in record.effects:
            way = it.process, it.peer, it.action, it.topic if it.action == SENT else it.index
            if it.at_s <= until_s and it.process > 0 and way not in seen:
                seen.add(way)
                heappush(waiting, (it.at_s, it.process, it.index, it))


def _read(process: int, chunks: list[bytes], offset_s: float) -> list[Record]:
    records: list[Record] = []
    for chunk in chunks:
        for action, at_s, peer, subject in batched(
            msgspec.msgpack.decode(chunk), FIELDS, strict=True
        ):
            details = subject if action in (SENT, RECEIVED) else (subject,)
            records.append(Record(action, at_s + offset_s, process, len(records), peer, *details))
    return records


def _pairs(sent: list[Record], arrivals: list[Record]) -> Iterator[tuple[Record, Record]]:
    """A link keeps the order of messages. If it lost some of several equal ones, time decides."""
    by_key = defaultdict(list)
    for record in sent:
        by_key[record.key, record.text].append(record)
    counts = Counter((it.key, it.text) for it in arrivals)
    last = -1
    for arrival in arrivals:
        equal = by_key.get(key := (arrival.key, arrival.text), [])
        place = bisect_right(equal, last, key=INDEX)
        if len(equal) > counts[key]:
            place = max(place, bisect_right(equal, arrival.at_s, key=AT) - 1)
        if place < len(equal) and equal[place].at_s <= arrival.at_s + MAX_CLOCK_SKEW_S:
            last = equal[place].index
            yield equal[place], arrival
