"""Names what an operation waited for, where its path depends on something that it did not cause."""

from bisect import bisect_left
from functools import partial
from typing import NamedTuple

from raycons.lab.experiments.explanations import recorder as actions
from raycons.lab.experiments.explanations.conditions import DOWN, Conditions
from raycons.lab.experiments.explanations.graph import AT, INDEX, Graph, Record, descendants
from raycons.lab.experiments.explanations.recorder import RECEIVED, SENT

NETWORK, DISK, QUEUE, TIMEOUT, PROCESSING, UNKNOWN = CAUSES = (
    "network", "disk", "queue", "timeout", "processing", "unknown",
)  # fmt: skip
CLIENT_TURN_S = 0.001  # a client that sends sooner has not waited for anything
SETTLING_S = 1.0  # after a change of roles, clients may not know the leader for this long
MAX_HOPS = 8  # from a message to its acknowledgment, with syncs and relays
MAX_NAMED = 4  # of the things that an operation is still waiting for


class Segment(NamedTuple):
    """A part of a path. It lasts until the next one starts."""

    start_s: float
    cause: str
    text: str
    member: int = 0  # whose pause would prolong it
    least_s: float = 0.0  # how long it takes without such a pause


class Waits:
    """The waits of one operation, whose client has this name."""

    def __init__(self, graph: Graph, conditions: Conditions, client: str) -> None:
        self._graph, self._conditions, self._client = graph, conditions, client

    def name(self, process: int) -> str:
        """That of a member or a client."""
        return self._conditions.name(process) if process > 0 else self._client

    def at_member(self, since: Record, trigger: Record, output: Record) -> list[Segment]:
        """The wait from an input of the operation to the trigger of its next output."""
        if election := self._election(since.at_s, trigger.at_s):
            return election
        if output.action != SENT:  # the messages of the same step say more than a sync
            output = next((it for it in trigger.effects if it.action == SENT), output)
        return [Segment(since.at_s, *self._reason(since, trigger, output), since.process)]

    def _reason(self, since: Record, trigger: Record, output: Record) -> tuple[str, str]:
        here = self.name(since.process)
        reads = "next round of reads" if since.topic == "read" else ""
        if output.peer > 0 and (lost := self._first_lost(output, since.at_s, trigger.at_s)):
            way = f"{self.name(lost.process)} to {self.name(lost.peer)}"
            return TIMEOUT, f"retry after the loss of {lost.text}, {way}"
        if trigger.action in (actions.SYNCED, actions.RELEASED):
            return QUEUE, f"earlier sync at {here}"
        if trigger.action == actions.LOST:
            return TIMEOUT, f"{here} notices the loss of {self.name(trigger.peer)}"
        sent = [it for it in since.effects if it.action == SENT and it.topic == output.topic]
        if sent and all(it.peer != output.peer for it in sent):  # it counted on other members
            cause = QUEUE if trigger.action == RECEIVED else TIMEOUT
            return cause, f"{here} holds back {output.text} to {self.name(output.peer)}"
        if not sent and self._syncs_throughout(since, trigger):  # any event can end this wait
            return QUEUE, f"earlier sync at {here}"
        if trigger.action == RECEIVED:
            if (asked := _question(trigger)) and asked.topic == output.topic:
                return QUEUE, f"{reads or 'room in the window'} at {here}"
            sender = self.name(trigger.peer) if trigger.peer > 0 else "another client"
            return QUEUE, f"{here} waits for {trigger.text} from {sender}"
        timer = f"timer {trigger.key!r} at {here}" if trigger.key else f"timer at {here}"
        if sent or (output.peer > 0 and since.peer > 0 and _question(since)):
            return TIMEOUT, f"retry after a {timer}"
        if self._follows_closely(output, since):  # the timer spaces the messages
            return QUEUE, f"{reads or 'next batch'} at {here}"
        return TIMEOUT, timer

    def _syncs_throughout(self, since: Record, trigger: Record) -> bool:
        """Whether the member's disk was busy from one input to the other."""
        syncs, until_s = self._graph.syncs[since.process], since.at_s
        for place in range(bisect_left(syncs, since.index, key=INDEX), len(syncs)):
            if syncs[place].began_s > until_s:
                break
            if (until_s := syncs[place].at_s) >= trigger.at_s:
                return True
        return False

    def _first_lost(self, output: Record, start_s: float, end_s: float) -> Record | None:
        for link in ((output.process, output.peer), (output.peer, output.process)):
            lost = self._graph.lost.get(link, [])
            place = bisect_left(lost, start_s, key=AT)
            if place < len(lost) and lost[place].at_s < end_s:
                return lost[place]
        return None

    def _follows_closely(self, output: Record, since: Record) -> bool:
        """Whether an earlier message of its type was still unanswered when the wait began."""
        link = output.process, output.peer
        sent = self._graph.sent.get(link, [])
        place = bisect_left(sent, since.index, key=INDEX)
        since_s = since.at_s - 2 * self._graph.transit_s.get(link, 0.0)
        recent = sent[max(0, place - MAX_HOPS) : place]
        return any(it.topic == output.topic and it.at_s >= since_s for it in recent)

    def _election(self, start_s: float, end_s: float) -> list[Segment]:
        phases = self._conditions.election(start_s, end_s)
        return [Segment(at_s, TIMEOUT, text) for at_s, text in phases]

    def at_client(self, began: Record, request: Record, failed: list[Record]) -> list[Segment]:
        """The wait before the request leaves, after these failed attempts."""
        start_s, end_s = began.at_s, request.at_s
        if not failed and end_s - start_s < CLIENT_TURN_S:
            return [Segment(start_s, PROCESSING, "in the client")]
        # On a long link, the election can end while the request is on its way to the winner.
        if election := self._election(start_s, (request.effects or [request])[0].at_s):
            return [election[0], *(it for it in election[1:] if it.start_s < end_s)]
        if failed:
            outcome = "a refusal by" if failed[-1].was_refused else "no answer from"
            return [
                Segment(start_s, TIMEOUT, f"retry after {outcome} {self.name(failed[-1].peer)}")
            ]
        if began.is_behind:
            return [Segment(start_s, QUEUE, "room in the window of the client's connection")]
        if self._conditions.roles(start_s - SETTLING_S, end_s):
            return [Segment(start_s, TIMEOUT, "the client looks for the leader")]
        return [Segment(start_s, UNKNOWN, "in the client")]

    def unanswered(self, request: Record, end_s: float) -> tuple[str, str]:
        """What became of a request by this time: the outputs that followed and are incomplete."""
        outputs = [request]
        if request.effects and request.effects[0].at_s <= end_s:
            if state := self._conditions.state(request.peer, end_s):
                return TIMEOUT if state == DOWN else QUEUE, f"{self.name(request.peer)} ({state})"
            outputs = [*descendants(request.effects[0], end_s)]
        found = [
            self._obstacle(it, end_s)
            for it in outputs
            if it.action in (SENT, actions.SYNC, actions.HELD)
            and not (it.effects and it.effects[0].at_s <= end_s)
        ]
        if not found:
            return QUEUE, f"{self.name(request.peer)}, which holds the request"
        # What can still complete decides, because a quorum may not need the rest.
        cause = min((cause for cause, _ in found), key=(DISK, QUEUE, NETWORK, TIMEOUT).index)
        return cause, "; ".join([*dict.fromkeys(text for _, text in found)][:MAX_NAMED])

    def _obstacle(self, output: Record, end_s: float) -> tuple[str, str]:
        member = output.peer if output.action == SENT else output.process
        text = f"{output.text} to reach {self.name(member)}"
        cause, link_fault = NETWORK, partial(self._conditions.link_fault, output.process, member)
        if output.action != SENT:
            cause, text = DISK, f"sync at {self.name(member)}"
        elif fault := link_fault(output.at_s) or link_fault(end_s):
            is_lost = not output.effects and (fault == "cut" or "loss" in fault)
            return TIMEOUT if is_lost else NETWORK, f"{text} ({fault})"
        if state := self._conditions.state(member, end_s):
            return TIMEOUT if state == DOWN else QUEUE, f"{text} ({state})"
        return cause, text


def _question(answer: Record) -> Record | None:
    """The receiver's own message that has led to this one, if any."""
    record = answer
    for _ in range(2 * MAX_HOPS):
        if not record.causes:
            break
        record = record.causes[0]
        if record.action == SENT and record.process == answer.process:
            return record
    return None
