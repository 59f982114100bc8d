"""The results of an experiment: its tables, verdict, picture and file."""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import math
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from msgspec.structs import replace

from raycons.arguments import check_milliseconds, check_seconds
from raycons.charts import markup
from raycons.charts.events import Kind, ordered
from raycons.charts.saving import check_file_name, save_picture
from raycons.errors import BadArgument
from raycons.lab.bench.harness.job_files import keep_for_download, make_parent_folder
from raycons.lab.bench.measures import latency_measures, load_measures
from raycons.lab.experiments import picture, saved, workload
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.contract import NODE_DIED, RAY_KILLED, Backend, BuiltInBackend
from raycons.lab.experiments.elections import ElectionRow, election_rows
from raycons.lab.experiments.explanations.conditions import Conditions
from raycons.lab.experiments.explanations.explanation import Explanation
from raycons.lab.experiments.explanations.paths import Part, PathFinder
from raycons.lab.experiments.explanations.waits import CAUSES
from raycons.lab.experiments.faults import ScriptedCluster
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.objects.check import judge_object
from raycons.lab.experiments.objects.workload import ObjectWorkload
from raycons.lab.experiments.outages import OutageDetector
from raycons.lab.experiments.steps import Change, InjectedFault
from raycons.lab.experiments.tables import frame
from raycons.lab.experiments.terms import term_value
from raycons.lab.experiments.verdict import Verdict, judge
from raycons.lab.nodes.agreement import rival_leader_remarks
from raycons.lab.variants.places import share_connections
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.member.monitoring.message_text import format_term
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.trace.trace import MIN_DURATION_S, Trace
from raycons.util.formatting import counted
from raycons.util.numeric import whole_number

if TYPE_CHECKING:
    import pandas

# Shorter waits are no outage. A real host also stalls without any fault.
MIN_OUTAGE_S = {"simulated": 0.005, "ray": 0.05}
CHECK_S = 60.0
UNANSWERED = "Unanswered"
DYING_S = 0.5  # a member can serve for this long after the estimated time of its death

Listed = tuple[picture.OperationRow, Call]  # a row of `operations`, and its call


class ObservedCluster(ScriptedCluster):
    """Computes the results from `contract.Observations`, so a saved record has them, too."""

    _setup: saved.Setup
    _paths: tuple[float, PathFinder] | None = None  # the latest, with its time
    _verdict: tuple[float, Verdict] | None = None  # likewise, on a user's class
    _workload: workload.Workload  # a saved record has none

    @property
    def _start_s(self) -> float:
        return self._setup.start_s

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments of the experiment as plain values, including the defaults."""
        return copy.deepcopy(self._setup.arguments)

    @property
    def now(self) -> float:
        """The seconds since the start of the experiment."""
        return self._backend.now - self._start_s

    # --- tables -----------------------------------------------------------------------------------

    def operations(self) -> pandas.DataFrame:
        """Return one row per client operation that has finished, or waits in an outage or backlog.

        The columns are `client`, `kind` ("write" or "read"), `start_s`, `latency_ms`, `ok`, `error`
        (the name of the exception), and the client's `location` and `connection`. An operation
        that is still waiting has `ok=False` and its latency so far. Its error is "Pending" in an
        outage, and "Unanswered" in an open loop's growing backlog. Dropped operations have no row.

        With `state_machine`, a query is a "read". Two more columns have the `method`, and the name
        of the exception that it `raised`. Such a call is still `ok`: the cluster has answered it.
        """
        columns = {"client": int, "kind": object, "start_s": float, "latency_ms": float}
        columns |= {"ok": bool, "error": object, "location": object}
        listed = self._listed_calls(self._backend.now)
        table = frame((row for row, _ in listed), columns)
        shared = share_connections(self._setup.locations, self._setup.arguments["connections"])
        table["connection"] = table.client.map(dict(enumerate(shared))).astype(int)
        if not self._has_object:
            return table
        methods = ((call.key, call.answer) for _, call in listed)
        return table.join(frame(methods, {"method": object, "raised": object}))

    @property
    def _has_object(self) -> bool:
        return self._setup.arguments.get("state_machine") is not None

    def _operation_rows(self, now: float) -> list[picture.OperationRow]:
        return [row for row, _ in self._listed_calls(now)]

    def _listed_calls(self, now: float) -> list[Listed]:
        calls, start_s = self._calls_since_start(now), self._start_s
        detector = self._detector(calls, now)
        pending = [call for call in calls if call.end_s is None]
        is_full = self._backend.dropped and len(pending) > workload.MAX_IN_FLIGHT / 2
        backlog = pending if is_full else detector.backlog()
        waiting = dict.fromkeys(map(id, backlog), UNANSWERED)
        waiting |= dict.fromkeys(map(id, detector.stuck()), "Pending")
        listed = [call for call in calls if call.end_s is not None or id(call) in waiting]
        rows = (
            picture.OperationRow(
                call.client,
                "write" if call.is_write else "read",
                call.start_s - start_s,
                1e3 * ((call.end_s or now) - call.start_s),
                call.ok,
                waiting.get(id(call), call.error),
                self._setup.locations[call.client],
            )
            for call in listed
        )
        return list(zip(rows, listed, strict=True))

    def explain(self, operation: int) -> Explanation:
        """Return the critical path of an operation, given its index in `operations`.

        Print the result, or display it in a notebook as a waterfall. For an operation without an
        answer, the path ends with what it is waiting for.

        Raises BadArgument if there is no such operation.

        >>> from raycons.lab import Experiment
        >>> with Experiment("raft", rtt_ms=20, sync_ms=5) as x:
        ...     x.run(0.1)
        >>> [part.cause for part in x.explain(2).parts]
        ['network', 'network', 'disk', 'network', 'network']
        """
        now = self._backend.now
        listed, index = self._listed_calls(now), whole_number(operation)
        if index is None or not 0 <= index < len(listed):
            known = f"from 0 to {len(listed) - 1}" if listed else "but it has no rows"
            raise BadArgument(
                f"operation={operation!r}: expected an index of operations(), {known}"
            )
        row, call = listed[index]
        title = row.kind if row.location is None else f"{row.kind} from {row.location}"
        return Explanation(title, row.latency_ms, row.error, tuple(self._parts(row, call, now)))

    def breakdown(self) -> pandas.DataFrame:
        """Return what the latency of each row of `operations` consists of, with the same index.

        The columns `network_ms`, `disk_ms`, `queue_ms`, `timeout_ms`, `processing_ms` and
        `unknown_ms` add up to the latency. A queue is a wait for other work, such as an earlier
        sync or room in the window, or for a paused member. Elections and retries are timeouts.

        Under heavy load on Ray, only the slowest operations and a sample of the others are
        explained. The whole latency of the rest is unknown.
        """
        now = self._backend.now
        rows = (tuple(self._sums_ms([it], now).values()) for it in self._listed_calls(now))
        return frame(rows, {f"{cause}_ms": float for cause in CAUSES})

    def _sums_ms(self, listed: Iterable[Listed], now: float) -> dict[str, float]:
        """The total time of these operations by its cause."""
        sums = dict.fromkeys(CAUSES, 0.0)
        for row, call in listed:
            for part in self._parts(row, call, now):
                sums[part.cause] += part.duration_ms
        return sums

    def _parts(self, row: picture.OperationRow, call: Call, now: float) -> list[Part]:
        if self._paths is None or self._paths[0] != now:
            events = [*self._backend.events(messages=False), *self._link_events]
            conditions = Conditions(events, self._member_labels())
            self._paths = now, PathFinder(self._backend.recording(), conditions)
        has_place = row.location is not None and row.location not in self._ids
        client = f"client in {row.location}" if has_place else "client"
        return self._paths[1].parts(call, call.end_s or now, client)

    def outages(
        self, *, min_ms: float | None = None, by_location: bool = False
    ) -> pandas.DataFrame:
        """Return one row per period in which clients waited long for any write to succeed.

        The columns are `start_s`, `duration_ms`, `ended`, and `steps`: those since the previous
        outage that came before this one. By default, an outage lasts at least three times as long
        as a write did before the first step, and as the writes around it. It also lasts at least
        5 ms, or 50 ms on Ray. `min_ms` replaces these thresholds. A client that is stuck in a read
        counts as waiting, too. Idle clients do not: an outage stops there, with `ended=False`.

        With `by_location`, only a write from the same `location`, a further column, ends a wait.
        """
        min_s = None if min_ms is None else check_milliseconds("min_ms", min_ms) / 1e3
        causes = self._causes()
        now, locations = self._backend.now, self._setup.locations
        calls = self._calls_since_start(now)
        columns = {"start_s": float, "duration_ms": float, "ended": bool, "steps": object}
        if not by_location:
            return frame(self._outage_rows(calls, causes, now, min_s), columns)
        rows = []
        for location in dict.fromkeys(locations):
            local = [call for call in calls if locations[call.client] == location]
            rows += [(*row, location) for row in self._outage_rows(local, causes, now, min_s)]
        return frame(sorted(rows), columns | {"location": object})

    def _outage_rows(
        self, calls: list[Call], causes: list[InjectedFault], now: float, min_s: float | None
    ) -> Iterator[tuple[float, float, bool, tuple[str, ...]]]:
        detector, later = self._detector(calls, now), causes
        outages = detector.outages(min_s)
        unended = {now, *(start_s for start_s, _ in self._backend.idle(now))}
        leads_s = detector.lead_s(start_s for start_s, _ in outages)
        for (start_s, end_s), lead_s in zip(outages, leads_s, strict=True):
            before = [each for each in later if each.start_s < min(end_s, start_s + lead_s)]
            later = later[len(before) :]
            steps = tuple(each.text for each in before)
            yield start_s - self._start_s, 1e3 * (end_s - start_s), end_s not in unended, steps

    def _causes(self) -> list[InjectedFault]:
        """The steps, the deaths of Ray nodes, and the calls of `ray.kill`."""
        events = self._backend.events(messages=False) if self._backend.placement() else []
        deaths = [
            InjectedFault(
                event.at_s,
                event.at_s + DYING_S,
                f"{event.actor} {event.text}",
                Change("kill", (event.actor,)),
            )
            for event in events
            if event.text in (NODE_DIED, RAY_KILLED)
        ]
        return sorted([*self._faults, *deaths], key=lambda fault: fault.start_s)

    def _calls_since_start(self, now: float) -> list[Call]:
        start_s = self._start_s
        return [call for call in self._backend.calls(now) if call.start_s >= start_s]

    def _detector(self, calls: list[Call], now: float) -> OutageDetector:
        return OutageDetector(
            calls,
            self._setup.locations,
            now=now,
            idle=self._backend.idle(now),
            steps_s=sorted(fault.start_s for fault in self._faults),
            expected_s=self._setup.expected_s,
            floor_s=MIN_OUTAGE_S[self._setup.arguments["backend"]],
        )

    def summary(self) -> dict[str, float]:
        """Return the throughput, latency and messages of the whole run, as `sweep` reports them.

        Each `offered` operation is `completed`, `failed` (with an error, or caught in an outage),
        `unanswered` so far, or `dropped` without being sent because 10,000 others were in flight.
        The latencies cover all rows of `operations`, with the time that they waited.

        On Ray, clients begin no operations from a second after each step. The time after their
        last answer does not count, but its heartbeats do.
        """
        messages = self._sent().total()
        now, dropped = self._backend.now, self._backend.dropped
        seconds = now - self._start_s - self._idle_s(now)
        rows, begun = self._operation_rows(now), len(self._calls_since_start(now))
        succeeded_s = [row.latency_ms / 1e3 for row in rows if row.ok]
        failed = sum(row.error not in (None, UNANSWERED) for row in rows)
        return {
            "clients": len(self._setup.locations),
            "connections": self._setup.arguments["connections"],
            **load_measures(succeeded_s, seconds, messages),
            **latency_measures([row.latency_ms / 1e3 for row in rows]),
            "offered": begun + dropped,
            "completed": len(succeeded_s),
            "failed": failed,
            "unanswered": begun - len(succeeded_s) - failed,
            "dropped": dropped,
        }

    def _idle_s(self, now: float) -> float:
        return sum(end_s - start_s for start_s, end_s in self._backend.idle(now))

    def steps(self) -> pandas.DataFrame:
        """Return one row per step that changed the cluster: `start_s`, `duration_ms` and `step`."""
        rows = ((a - self._start_s, 1e3 * (b - a), text) for a, b, text, _ in self._faults)
        return frame(rows, {"start_s": float, "duration_ms": float, "step": object})

    def placement(self) -> pandas.DataFrame:
        """Return where each `member` ran: its `label` from `rtt_ms`, `host` and Ray `node`.

        Its `role` is "proposer", "proxy", "acceptor" or "replica", or "all" without `roles`.
        """
        homes = self._backend.placement()
        removed = sum(event.kind is Kind.CRASHED for event in self._link_events)
        rows = (
            (member_label(id), self._labels.get(id), *homes.get(id, (None, None)), self._role(id))
            for id in homes or range(1, len(self._ids) + removed + 1)
        )
        return frame(rows, dict.fromkeys(("member", "label", "host", "node", "role"), object))

    def elections(self) -> pandas.DataFrame:
        """Return one row per term or ballot that had a candidate or a new leader after time 0.

        The columns are `term`, `start_s`, `candidates`, and `leader`, which is missing if nobody
        won. `cause` is the step that interrupted the clients or made the leader step down, and
        `failover_ms` is the time from that step to the first write or linearizable read under the
        new leader. Its phases are `detection_ms` until the winner first campaigns, `election_ms`
        until it leads, and `first_commit_ms`. A time is NaN if its start or end did not happen.

        `failover_ms` leaves out elections that no step caused, leaders that never served, and
        outages without an election. For the time that clients waited, use `outages`.
        """
        events = self._backend.events(messages=False)
        calls = self._backend.calls(self._backend.now)
        rows = election_rows(events, self._causes(), calls, self._setup)
        kinds = {
            name: float if name.endswith(("_s", "_ms")) else None for name in ElectionRow._fields
        }
        later = (row for row in rows if row.start_s >= self._start_s)
        return frame((row._replace(start_s=row.start_s - self._start_s) for row in later), kinds)

    def messages(self) -> pandas.DataFrame:
        """Return counts of the messages sent: `sender`, `receiver`, `type` and `count`.

        This includes the messages that were lost.
        """
        rows = (
            (member_label(sender), member_label(receiver), kind, count)
            for (sender, receiver, kind), count in sorted(self._sent().items())
        )
        return frame(rows, {"sender": object, "receiver": object, "type": object, "count": int})

    def _sent(self) -> MessageCounts:
        return self._backend.messages() - Counter(dict(self._setup.sent_before))

    def logs(self) -> pandas.DataFrame:
        """Return one row per entry of each member's log: `member`, `index`, `term` and `committed`.

        In MultiPaxos, `term` is the ballot that first proposed the value, such as "2.3" for round
        2 of m3; it sorts before "10.1". Compacted entries are missing, and CASPaxos and a `Node`
        have no rows. The member's `role` is as in `placement`.
        """
        rows = (
            (
                member_label(id),
                index,
                term_value(format_term(term)),
                index <= log.commit,
                self._role(id),
            )
            for id, log in self._backend.logs().items()
            for index, term in log.terms.items()
        )
        columns = {"member": object, "index": int, "term": None, "committed": bool, "role": object}
        return frame(rows, columns)

    def check(self, *, timeout: float = CHECK_S) -> Verdict:
        """Check that the clients' history is linearizable. Print the result for an explanation.

        A simulation also checks that no committed entry was lost or replaced, and that no term of
        Raft had two leaders. Session and stale reads are not linearizable, and can fail the check.
        If there was nothing to check, the verdict is false, and its `invariant` is "inconclusive".

        With `state_machine`, the class is its own specification. One plain instance gets the calls
        in the order of the log, which must respect real time. It must return the same results, also
        when it is restored from snapshots, and equal each member's copy. The explanation names the
        first call that differs, and a remark names a call that changed a field and then raised.

        Raises TimeoutError if the check takes more than `timeout` seconds.
        """
        if self._has_object:
            return self._check_object(check_seconds("timeout", timeout))
        calls = self._backend.calls(self._backend.now)
        timeout_s, saw_commits = check_seconds("timeout", timeout), self._saw_commits()
        verdict = judge(calls, self._backend.violations, timeout_s, saw_commits=saw_commits)
        if (remarks := self._node_remarks()) is None:
            return verdict
        roles = (it for it in self._backend.events(messages=False) if it.kind is Kind.ROLE)
        rivals = rival_leader_remarks((it.actor, it.term) for it in roles if it.role == "leader")
        return dataclasses.replace(verdict, remarks=(*rivals, *remarks))

    def _saw_commits(self) -> bool:
        """Whether the back end has compared any commits; on Ray, it sees only those of a `Node`."""
        if isinstance(self._backend, saved.Record):
            return self._backend.saw_commits
        is_simulated = self._setup.arguments["backend"] == "simulated"
        is_node = self._setup.node_remarks is not None
        return (is_simulated or is_node) and self._backend.commit_index() > 0

    def _check_object(self, timeout_s: float) -> Verdict:
        if isinstance(self._backend, saved.Record):
            if self._backend.verdict is None:
                raise TimeoutError(
                    "the history was not checked in time when the experiment was saved; call "
                    "check(timeout=...) after its end, and save it then"
                )
            return self._backend.verdict
        # The class may read the clock, so a second check of the same calls could differ.
        now = self._backend.now
        if self._verdict is None or self._verdict[0] != now:
            backend, clients = (
                cast(BuiltInBackend, self._backend),
                cast(ObjectWorkload, self._workload),
            )
            self._verdict = now, judge_object(backend, clients, self._start_s, timeout_s)
        return self._verdict[1]

    def _node_remarks(self) -> list[str] | None:
        if isinstance(self._backend, NodeBackend):
            return [*(self._setup.node_remarks or ()), *self._backend.remarks()]
        return self._setup.node_remarks

    def trace(self) -> Trace:
        """The members' roles and messages, with an animation. Under load it omits some messages."""
        return self._trace(messages=True)

    def _trace(self, *, messages: bool) -> Trace:
        start_s = self._start_s
        events = ordered([self._backend.events(messages=messages), self._link_events])
        for since_s, until_s, _, change in self._faults:
            if change.action == "remove":  # which ends with a kill that is no crash
                stop = change.members[0], Kind.CRASHED, ""
                events = [
                    e
                    for e in events
                    if (e.actor, e.kind, e.text) != stop or not since_s < e.at_s <= until_s
                ]
        events = [replace(event, at_s=event.at_s - start_s) for event in events]
        end_s = max(self.now, MIN_DURATION_S)
        labels, roles = self._member_labels(), self._separate_roles
        return Trace(events, begin_s=-math.inf, end_s=end_s, labels=labels, roles=roles)[0.0:]

    def _member_labels(self) -> dict[str, str]:
        return {member_label(id): label for id, label in self._labels.items()}

    # --- files and pictures -----------------------------------------------------------------------

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write all results to a .raycons file, or the picture to a .svg, .png, .pdf or .html file.

        `raycons.lab.load` reads a .raycons file. PNG and PDF need `raycons[pictures]`.
        """
        check_file_name(file := Path(path), ".html", saved.SUFFIX)
        make_parent_folder(file)
        if file.suffix.lower() == saved.SUFFIX:
            saved.write(self._snapshot(), file)
        elif file.suffix.lower() == ".html":
            file.write_text(markup.page(self._title(), self._repr_html_()), encoding="utf-8")
        else:
            save_picture(self._picture().svg, file)
        keep_for_download(file)

    def _snapshot(self) -> saved.Record:
        verdict = None
        with contextlib.suppress(TimeoutError):
            verdict = self._check_object(CHECK_S) if self._has_object else None
        backend, now = self._backend, self._backend.now
        calls = backend.calls(now)
        return saved.Record(
            saved.VERSION,
            setup=replace(self._setup, node_remarks=self._node_remarks()),
            now=now,
            dropped=backend.dropped,
            members=self._ids,
            labels=self._labels,
            has_leader=self._has_leader,
            steps=[fault[:3] for fault in self._faults],
            changes=[fault.change for fault in self._faults],
            link_events=self._link_events,
            down=sorted(backend.down),
            paused=sorted(backend.paused),
            leader=backend.leadership(),
            violations=backend.violations,
            operations=[call.for_saving() for call in calls] if self._has_object else calls,
            member_events=backend.events(messages=True),
            sent=sorted(backend.messages().items()),
            member_logs=backend.logs(),
            homes=backend.placement(),
            idle_s=self._idle_s(now),
            idle_periods=backend.idle(now),
            verdict=verdict,
            saw_commits=self._saw_commits(),
            causes=backend.recording(),
        )

    def _restore(self, record: saved.Record) -> None:
        self._is_closed = True  # so no step reaches the back end
        self._backend = cast(Backend, record)
        self._setup, self._ids, self._labels = record.setup, record.members, record.labels
        self._has_leader, self._separate_roles = record.has_leader, record.roles()
        self._faults, self._link_events = record.faults(), record.link_events

    def __getstate__(self) -> bytes:
        return saved.encode(self._snapshot())

    def __setstate__(self, state: bytes) -> None:
        self._restore(saved.decode(state))

    def _picture(self) -> picture.Picture:
        violations, start_s = self._backend.violations, self._start_s
        marks = [(fault.start_s, fault.text) for fault in self._causes()]
        marks += [(each.at_s, f"{each.invariant} violated") for each in violations[:1]]
        now = self._backend.now
        outages = self._outage_rows(self._calls_since_start(now), [], now, None)
        return picture.Picture(
            self._title(),
            self._trace(messages=False),
            [(max(0.0, at_s - start_s), text) for at_s, text in marks],
            self._operation_rows(now),
            self._backend.logs() if self._setup.arguments["backend"] == "simulated" else {},
            violations[0].entry if violations else 0,
            dict.fromkeys(self._ids, "") | self._member_labels(),  # a `Node` may have no events
            idle=[(a - start_s, b - start_s) for a, b in self._backend.idle(now) if b > start_s],
            outages=[(at_s, at_s + ms / 1e3) for at_s, ms, *_ in outages],
            dropped=self._backend.dropped,
        )

    def _title(self) -> str:
        arguments, hosts = self._setup.arguments, {*self._backend.placement().values()}
        parts = [f"{arguments['protocol']} with {counted(len(self._ids), 'member')}"]
        if self._has_object:
            parts[0] = f"{arguments['state_machine']} on {parts[0]}"
        parts.append(f"on {counted(len(hosts), 'Ray node')}" if hosts else "simulated")
        if clients := len(self._setup.locations):
            connections = counted(arguments["connections"], "connection")
            parts.append(f"{counted(clients, 'client')} on {connections}")
        return ", ".join([*parts, f"{self.now:.2f} s"])

    def _repr_html_(self) -> str:
        return self._picture().html()

    def __repr__(self) -> str:
        return f"<Experiment: {self._title()}>"
