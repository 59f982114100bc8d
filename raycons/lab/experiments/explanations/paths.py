"""Finds an operation's critical path, by walking back from its reply.

The last cause of a step may belong to another operation: an append can leave because an earlier
acknowledgment has freed the window. The walk has left the operation's own path at

- a timer, or an input that did not happen after the request, in Lamport's sense;
- a second message of one type from one member, unless the walk reaches the request without a wait.

It then reports a wait, and continues with the input that brought the operation to this member.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate
from typing import NamedTuple

from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.explanations import recorder as actions
from raycons.lab.experiments.explanations.conditions import Conditions
from raycons.lab.experiments.explanations.graph import Graph, Record, descendants
from raycons.lab.experiments.explanations.recorder import RECEIVED, SENT, Recording
from raycons.lab.experiments.explanations.waits import (
    CLIENT_TURN_S,
    DISK,
    NETWORK,
    PROCESSING,
    QUEUE,
    TIMEOUT,
    UNKNOWN,
    Segment,
    Waits,
)

MIN_PART_S = 1e-9  # shorter ones are rounding errors
HEARTBEAT_HOPS = 5  # records from the answer to a heartbeat back to its timer
MAX_ATTEMPT_RECORDS = 200  # after the start of an operation, in which to look for its attempts

Visit = tuple[Record, Record, int]  # an output, its trigger, and the number of later segments


class Part(NamedTuple):
    """A part of an operation's latency."""

    start_ms: float  # since the start of the operation
    duration_ms: float
    cause: str  # "network", "disk", "queue", "timeout", "processing" or "unknown"
    description: str


class PathFinder:
    """Finds the paths of the operations in a recording."""

    def __init__(self, recording: Recording, conditions: Conditions) -> None:
        self._graph, self._conditions = Graph(recording), conditions
        self._gap_ends_s = [*accumulate((end_s for _, end_s in self._graph.gaps), max)]

    def parts(self, call: Call, end_s: float, client: str) -> list[Part]:
        """The parts of an operation until `end_s`. They add up, and none is negative."""
        start_s, gaps = call.start_s, bisect_left(self._graph.gaps, (end_s,))
        if gaps and self._gap_ends_s[gaps - 1] > start_s:
            segments = [Segment(start_s, UNKNOWN, "not in the sample that was kept under load")]
        else:
            waits = Waits(self._graph, self._conditions, client)
            segments = _Walk(self._graph, waits).segments(call, end_s)
        starts_s = [start_s, *(min(it.start_s, end_s) for it in segments[1:]), end_s]
        starts_s = [*accumulate(starts_s, max)]
        return [
            Part(1e3 * (at_s - start_s), 1e3 * duration_s, cause, text)
            for segment, begin_s, until_s in zip(segments, starts_s, starts_s[1:], strict=False)
            for at_s, duration_s, cause, text in self._with_pause(segment, begin_s, until_s)
            if duration_s > MIN_PART_S
        ]

    def _with_pause(
        self, segment: Segment, start_s: float, end_s: float
    ) -> Iterator[tuple[float, float, str, str]]:
        paused_s = self._conditions.paused_s(segment.member, start_s, end_s)
        paused_s = max(0.0, min(paused_s, end_s - start_s - segment.least_s))
        yield start_s, end_s - start_s - paused_s, segment.cause, segment.text
        if paused_s:
            name = self._conditions.name(segment.member)
            yield end_s - paused_s, paused_s, QUEUE, f"{name} is paused"


class _Walk:
    """Finds the segments of one operation."""

    def __init__(self, graph: Graph, waits: Waits) -> None:
        self._graph, self._waits, self._name = graph, waits, waits.name
        self._reached: dict[int, Record] = {}

    def segments(self, call: Call, end_s: float) -> list[Segment]:
        """In the order of time."""
        records = self._graph.operations.get((call.client, call.start_s))
        if not records:
            return [Segment(call.start_s, UNKNOWN, "not recorded")]
        began = records[0]
        late = Segment(call.start_s, QUEUE, "the client is behind schedule")
        if began.at_s - call.start_s < CLIENT_TURN_S:
            late = Segment(call.start_s, PROCESSING, "in the client")
        if not call.ok:
            return [late, *self._unanswered(call, began, end_s)]
        ends = [it for it in records if it.action == actions.ENDED and it.at_s <= end_s]
        reply = ends[-1].causes[0] if ends and ends[-1].causes else None
        request = reply and reply.partner
        if not (reply and request and request.effects and reply.causes):
            return [late, Segment(began.at_s, UNKNOWN, "not recorded")]
        earlier = (it for it in self._requests(began, call) if it.index < request.index)
        failed = [it for it in earlier if _has_failed(it, reply)]
        self._reached = self._graph.reach(request.effects[0])
        at_members = self._walk(reply.causes[0], request.effects[0], is_strict=True)
        if at_members is None:
            at_members = self._walk(reply.causes[0], request.effects[0], is_strict=False)
        return [
            late,
            *self._waits.at_client(began, request, failed),
            *self._transit(request.effects[0]),
            *reversed(at_members or ()),
            *self._transit(reply),
            Segment(reply.at_s, PROCESSING, "in the client"),
        ]

    def _requests(self, began: Record, call: Call) -> Iterator[Record]:
        """The requests of the operation's kind that its connection has sent since its start."""
        records, topic = self._graph.records[began.process], "write" if call.is_write else "read"
        for it in records[began.index : began.index + MAX_ATTEMPT_RECORDS]:
            if it.action == SENT and it.topic == topic:
                yield it

    def _unanswered(self, call: Call, began: Record, end_s: float) -> list[Segment]:
        waiting = "still waiting for" if call.end_s is None else "gave up waiting for"
        refused: list[Record] = []
        for request in self._requests(began, call):
            if request.at_s > end_s:
                break
            if (reply := request.partner) and reply.at_s < end_s:
                refused += [request] * request.was_refused
                continue
            cause, text = self._waits.unanswered(request, end_s)
            segments = self._waits.at_client(began, request, refused)
            last = request
            if request.effects and request.effects[0].at_s <= end_s:
                segments += self._transit(last := request.effects[0])
            return [*segments, Segment(last.at_s, cause, f"{waiting} {text}")]
        if not refused and began.is_behind:
            return [Segment(began.at_s, QUEUE, f"{waiting} earlier requests of its connection")]
        return [Segment(began.at_s, TIMEOUT, f"{waiting} a leader, or a member that can serve")]

    def _walk(self, output: Record, request: Record, *, is_strict: bool) -> list[Segment] | None:
        """The segments from an output back to the request. If strict, None instead of a wait."""
        segments: list[Segment] = []
        visits: list[Visit] = []
        while True:
            member, trigger = output.process, self._trigger(output, request)
            if member not in self._reached or trigger is None or _has_no_sender(trigger):
                return [*segments, Segment(request.at_s, UNKNOWN, "not recorded")]
            is_own = trigger is request or self._is_own(trigger)
            if is_strict and not is_own:
                return None
            if cycle := _cycle(visits, output):
                # The operation waited at the member of the cycle that it reached first.
                output, trigger, count = min(
                    reversed(cycle), key=lambda visit: self._reached[visit[0].process].at_s
                )
                del segments[count:]
                is_own = False
            else:
                segments.append(
                    Segment(trigger.at_s, PROCESSING, f"at {self._name(member)}", member)
                )
            if not is_strict:
                visits.append((output, trigger, len(segments)))
            if not is_own:
                since = self._wait_start(trigger)
                segments += reversed(self._waits.at_member(since, trigger, output))
                trigger, visits = since, []
            if trigger is request:
                return segments
            output = next(it for it in trigger.causes if self._follows_request(it))
            is_message = trigger.action == RECEIVED
            segments += reversed(
                self._transit(trigger) if is_message else self._sync(output, trigger)
            )

    def _trigger(self, output: Record, request: Record) -> Record | None:
        """Of the inputs of a turn, the one that enabled the output, rather than a heartbeat."""
        if len(output.causes) < 2:
            return output.causes[0] if output.causes else None
        return min(
            output.causes,
            key=lambda it: (it is not request, not self._is_own(it), _is_periodic(it)),
        )

    def _is_own(self, trigger: Record) -> bool:
        return any(map(self._follows_request, trigger.causes))

    def _follows_request(self, output: Record) -> bool:
        first = self._reached.get(output.process)
        return first is not None and output.index > first.index

    def _wait_start(self, trigger: Record) -> Record:
        """The operation's arrival; before a timer, the first answer in its last round trip."""
        since = self._reached[trigger.process]
        if trigger.action == actions.TIMER:
            topics = set()
            for it in descendants(since, trigger.at_s):
                is_back = it.process == trigger.process and it.index < trigger.index
                if (
                    is_back
                    and it.action == RECEIVED
                    and it.topic not in topics
                    and self._is_own(it)
                ):
                    topics.add(it.topic)
                    since = it
        return since

    def _transit(self, arrival: Record) -> list[Segment]:
        sent, receiver = arrival.causes[0], self._name(arrival.process)
        least_s = self._graph.transit_s[sent.process, arrival.process]
        text = f"{sent.text}, {self._name(sent.process)} to {receiver}"
        segments = [Segment(sent.at_s, NETWORK, text, arrival.process, least_s)]
        if busy_s := self._graph.busy_s(sent.at_s + least_s, arrival):
            segments.append(Segment(arrival.at_s - busy_s, QUEUE, f"{receiver} is busy"))
        return segments

    def _sync(self, request: Record, synced: Record) -> list[Segment]:
        member, name = synced.process, self._name(synced.process)
        earlier = Segment(request.at_s, QUEUE, f"earlier sync at {name}", member)
        step = request.causes[0].effects if request.causes else ()
        if request.action == actions.HELD and all(it.action != actions.SYNC for it in step):
            return [earlier]
        return [earlier, Segment(synced.began_s, DISK, f"sync at {name}", member)]


def _cycle(visits: list[Visit], output: Record) -> list[Visit]:
    """The visits since the same member sent a message of the same type; none if it has not."""
    for place, (later, _, _) in enumerate(visits if output.action == SENT else ()):
        if (later.process, later.topic) == (output.process, output.topic):
            return visits[place:]
    return []


def _has_failed(request: Record, reply: Record) -> bool:
    """Whether it was refused, or still had no answer when this reply to a later one arrived."""
    answer = request.partner
    return answer is None or request.was_refused or answer.index > reply.index


def _has_no_sender(trigger: Record) -> bool:
    return trigger.action == RECEIVED and trigger.peer > 0 and not trigger.causes


def _is_periodic(record: Record) -> bool:
    """Whether it is a timer, a message that one has triggered, or the answer to that."""
    for _ in range(HEARTBEAT_HOPS):
        if record.action == actions.TIMER:
            return True
        if not record.causes:
            break
        record = record.causes[0]
    return False
