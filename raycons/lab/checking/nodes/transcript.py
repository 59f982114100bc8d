"""Describes each step of a scenario: as text, in a message diagram, and on a page."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from raycons.charts import Chart, Event, Kind, markup
from raycons.charts.saving import check_file_name, data_uri
from raycons.lab.bench.harness.job_files import keep_for_download, make_parent_folder
from raycons.lab.checking.nodes.cluster import Step
from raycons.lab.checking.nodes.fields import format_change, short
from raycons.lab.checking.nodes.prints import captured_prints
from raycons.lab.checking.nodes.recording import RecordingCluster
from raycons.lab.checking.nodes.specification import Specification
from raycons.lab.nodes.host import Effects
from raycons.lab.nodes.values import format_value
from raycons.trace import steps

MAX_PRINTED_LINES = 20  # per step
INDENT = " " * 7


class Transcript:
    """Starts a cluster. The scenario executes each step on it, and then adds the step here."""

    def __init__(self, spec: Specification, replicas: int, seed: int) -> None:
        self._lines: list[str] = []
        self._events: list[Event] = []
        self._prints: list[str] = []  # of the step that is added next
        with self.keeping_prints():
            self.cluster = cluster = RecordingCluster(spec, replicas, seed)
        self._lines += [f"     on_start {line}" for line in self._prints]
        cluster.end_frame("the members start").notes, self._prints = self._prints, []
        if spec.faults.drift:
            rates = ", ".join(f"{name} {rate:.6g}" for name, rate in cluster.rates.items())
            self.add_note(f"the rates of the clocks: {rates}")
        self._draw_sends()

    @property
    def count(self) -> int:
        """The number of the last step."""
        return len(self.cluster.frames) - 1

    @contextmanager
    def keeping_prints(self) -> Iterator[None]:
        """Keep what the handlers print for the next step, and also pass it on."""
        with captured_prints() as texts:
            yield
        if printed := "".join(texts):
            sys.stdout.write(printed)
        lines = printed.splitlines()
        if (omitted := len(lines) - MAX_PRINTED_LINES) > 0:
            self._prints.append(f"prints {omitted:,} lines, and then")
        self._prints += [f"prints: {line}" for line in lines[-MAX_PRINTED_LINES:]]

    def add(self, title: str, member: str = "") -> steps.Frame:
        frame = self.cluster.end_frame(title, member)
        frame.notes, self._prints = self._prints, []
        self._lines += [f"{self.count:>3}. {title}", *(INDENT + note for note in frame.notes)]
        return frame

    def add_note(self, text: str) -> None:
        """Add a line between two steps."""
        self._lines.append(f"     ({text})")
        self.cluster.frames[-1].notes.append(f"({text})")

    def add_executed(self, effects: Effects, before: dict[str, str]) -> None:
        """Add the cluster's last step. `before` has the earlier fields of its member."""
        cluster = self.cluster
        step = cluster.steps[-1]
        was_down = step.member in cluster.frames[-1].down
        frame = self.add(self._describe(step, was_down), step.member)
        frame.crashes = step.action in ("kill", "restart") and not was_down
        after = cluster.fields[step.member]
        for name in before | after:
            if (old := before.get(name, "unset")) != (new := after.get(name, "unset")):
                self._lines.append(f"{INDENT}{name}: {format_change(old, new)}")
        for outcome in cluster.outcomes(effects):
            self._lines.append(INDENT + outcome)
            self._draw(step.member, Kind.CHOSEN, outcome)
            frame.outcomes.append(f"{step.member} {short(outcome)}")
        self._draw_sends()

    def add_settling(self) -> None:
        """Add all that followed the end of the faults, as one step."""
        cluster = self.cluster
        fate = "are lost" if cluster.spec.faults.loss else "arrive"
        self.add(f"messages in flight {fate}, and the faults end. The state afterward:")
        cluster.settled_at = self.count
        for member in cluster.nodes():
            fields = ", ".join(f"{name}={short(it)}" for name, it in cluster.fields[member].items())
            self._lines.append(f"{INDENT}{member}: {fields or 'no fields'}")

    def chart(self) -> Chart:
        """The message diagram, without the messages that were never delivered."""
        arrived = {event.message for event in self._events if event.kind is Kind.RECEIVED}
        events = [e for e in self._events if e.kind is not Kind.SENT or e.message in arrived]
        return Chart(events, self.cluster.members, since_s=0.0)

    def text(self) -> str:
        """The steps, without the diagram."""
        return "\n".join(self._lines) or "No steps after on_start."

    def html(self, explanation: str, program: str = "") -> str:
        """The player, with the text and the diagram for viewers that run no scripts."""
        sections = {"All steps": markup.preformatted(self.text())}
        if (chart := self.chart()).events:
            sections["Message diagram"] = (
                f'<img style="max-width: 100%" src="{data_uri(chart.svg())}" alt="Message diagram">'
            )
        if program:
            sections["Code for a test"] = markup.preformatted(program)
        remarks = [f"Remark: {text}" for text in self.cluster.remarks.values()]
        return steps.html(self.cluster.scene(), "\n".join([explanation, *remarks]), sections)

    def save(self, path: str | os.PathLike[str], html: Callable[[], str]) -> None:
        """Write the diagram to a file, or what `html` returns if the file's name calls for that."""
        check_file_name(file := Path(path), ".html")
        make_parent_folder(file)
        if file.suffix.lower() == ".html":
            title = self.cluster.spec.protocol.__name__
            file.write_text(markup.page(title, html()), encoding="utf-8")
        else:
            self.chart().save(file)
        keep_for_download(file)

    def _describe(self, step: Step, was_down: bool) -> str:
        """Add the step to the diagram, and return its title."""
        number = self.count + 1
        cluster, member, detail = self.cluster, step.member, step.detail
        if step.action == "deliver":
            again = " again" * any(each.detail == detail for each in cluster.steps[:-1])
            title = (
                f"{member} receives {cluster.format_message(detail)} from {detail.sender}{again}"
            )
            label = f"{detail.kind} ({number})"
            if detail.sender == member:
                self._draw(member, Kind.NOTE, f"its own {label}")
            else:
                self._draw(member, Kind.RECEIVED, label, str(detail), detail.sender)
        elif step.action == "fire":
            repeats = cluster.repeats.get(step.id)
            times = f" {repeats + 1:,} times" if repeats else ""
            title = f"{member}'s timer {detail} fires{times}"
            self._draw(member, Kind.NOTE, f"{detail} ({number})")
        elif step.action == "request":
            request = format_value(cluster.history.requests[len(cluster.history.requests)])
            title = f"{member} receives {request} from a client"
            self._draw(member, Kind.NOTE, f"{request} ({number})")
        elif step.action == "lose":
            assert cluster.links is not None
            to, count = detail
            kinds = ", ".join(message.kind for message in list(cluster.links.lost)[-count:])
            last = "message" if count == 1 else f"{count} messages"
            title = f"{member}'s crash loses its last {last} to {to}: {short(kinds)}"
        elif step.action == "kill":
            title = f"{member} crashes and stays down"
            self._draw(member, Kind.CRASHED, f"crashes ({number})")
        elif was_down:
            title = f"{member} restarts"
            self._draw(member, Kind.RESTARTED, f"restarts ({number})")
        else:
            title = f"{member} crashes and restarts"
            self._draw(member, Kind.CRASHED, f"crashes ({number})")
            self._draw(member, Kind.RESTARTED, "restarts")
        return title

    def _draw(self, member: str, kind: Kind, text: str, message: str = "", peer: str = "") -> None:
        self._events.append(Event(self.cluster.now, member, kind, text, message, peer))

    def _draw_sends(self) -> None:
        for message in self.cluster.take_outbox():
            self._draw(message.sender, Kind.SENT, message.kind, str(message), message.to)
