"""A cluster that records its run for the player, with one frame per step of a scenario."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from raycons.lab.checking.nodes.cluster import Cluster, Step
from raycons.lab.checking.nodes.fields import difference, fields_of, short
from raycons.lab.checking.nodes.links import Message
from raycons.lab.checking.nodes.specification import Specification
from raycons.lab.experiments.verdict import INCONCLUSIVE
from raycons.lab.nodes.host import Effects, Reply
from raycons.lab.nodes.values import are_equal, format_value
from raycons.trace.steps import FieldChange, Flight, Frame, Mark, Scene

FRAME_S = 1.2  # how long the player shows a step at normal speed


class RecordingCluster(Cluster):
    """Whatever it executes belongs to the frame that the next `end_frame` adds."""

    def __init__(self, spec: Specification, replicas: int, seed: int) -> None:
        self.frames: list[Frame] = []
        self.fields: dict[str, dict[str, str]] = {}  # by member, as of the last frame
        self.settled_at = 0  # the last frame in which the faults ended
        self._active_at = 0  # the last frame in which anything was executed
        self._flights: dict[Message, Flight] = {}
        self._decisions: dict[Any, tuple[Any, Mark]] = {}  # the first one of each slot
        self._disagreement: list[Mark] = []
        self._requests: dict[int, Mark] = {}  # the reply to each, or else its arrival
        self._failure: Mark | None = None
        super().__init__(spec, replicas, seed)

    def execute(self, step: Step) -> Effects | None:
        self._shared.resume()
        if (effects := super().execute(step)) is not None:
            self._observe(self.steps[-1], effects)
        return effects

    def end_frame(self, title: str, member: str = "") -> Frame:
        """Add a frame with the changes since the last one, and with the messages in the outbox."""
        self._shared.pause()  # between two steps, the user may change a setting in the class
        number = len(self.frames)
        for it in self.outbox:
            self._flights[it] = Flight(it.sender, it.to, self.format_message(it), number)
        if self.violation and not self._failure:
            name = self.violation.invariant
            text = name if name == INCONCLUSIVE else f"the violation ({name})"
            self._failure = Mark(number, member, text)
        frame = Frame(title, member, float(self.now), sorted(self.down), [*self._changes()])
        self.frames.append(frame)
        return frame

    def scene(self) -> Scene:
        """The run so far. A message can still arrive until a violation, or the end of faults."""
        marks = sorted(self._marks(), key=lambda mark: mark.step)
        lost_before = max(self.settled_at, self._active_at if marks else 0)
        dropped = self.links.lost if self.links else {}
        flights = []
        for message, flight in self._flights.items():
            is_overdue = self.spec.faults.loss and flight.sent < lost_before and not flight.arrivals
            flights.append(replace(flight, lost=is_overdue or message in dropped))
        fields = list(dict.fromkeys(it.field for frame in self.frames for it in frame.changes))
        return Scene(self.members, fields, self.frames, flights, marks, FRAME_S * len(self.frames))

    def format_message(self, message: Message) -> str:
        """Its kind and its fields."""
        fields = self.bodies[message].items()
        shown = ", ".join(f"{name}={short(format_value(value))}" for name, value in fields)
        return f"{message.kind}({shown})"

    def outcomes(self, effects: Effects) -> list[str]:
        """The decisions and replies of a handler, in words."""
        decisions = [_format_decision(*decision) for decision in effects.decisions]
        return decisions + [self._format_reply(reply) for reply in self._first_replies(effects)]

    def _observe(self, step: Step, effects: Effects) -> None:
        self._active_at = number = len(self.frames)

        def mark(text: str) -> Mark:
            return Mark(number, step.member, f"{step.member} {short(text)}")

        if step.action == "deliver" and step.detail in self._flights:
            self._flights[step.detail].arrivals.append(number)
        elif step.action == "request":
            request = self.history.requests[len(self.history.requests)]
            self._requests[request.id] = mark(f"receives {format_value(request)}")
        for reply in self._first_replies(effects):
            self._requests[reply.request_id] = mark(self._format_reply(reply))
        for slot, value in effects.decisions:
            this = mark(_format_decision(slot, value))
            decided, first = self._decisions.setdefault(slot, (value, this))
            if not (self._disagreement or are_equal(decided, value)):
                self._disagreement = [first, this]

    def _changes(self) -> Iterator[FieldChange]:
        for member, host in self.hosts.items():
            before = self.fields.get(member, {})
            after = self.fields[member] = fields_of(host.node)
            for name in before | after:
                if (old := before.get(name, "")) != (new := after.get(name, "")):
                    yield FieldChange(member, name, *difference(old, new))

    def _marks(self) -> list[Mark]:
        """The decisions or requests that conflict, or else the step with the violation."""
        has_failed = self.violation and self.violation.invariant != INCONCLUSIVE
        if self.spec.linearizable and not has_failed:
            with suppress(TimeoutError):
                if requests := self.history.conflict():
                    return [self._requests[number] for number in requests]
        return self._disagreement or ([self._failure] if self._failure else [])

    def _first_replies(self, effects: Effects) -> list[Reply]:
        return [it for it in effects.replies if self.history.replies.get(it.request_id) is it]

    def _format_reply(self, reply: Reply) -> str:
        request = self.history.requests[reply.request_id]
        name, result = format_value(request), repr(reply.result) if request.op == "get" else "ok"
        return f"refuses {name}" if reply.refused else f"replies {result} to {name}"


def _format_decision(slot: Any, value: Any) -> str:
    return f"decides {format_value(slot)}: {short(format_value(value))}"
