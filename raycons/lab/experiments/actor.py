"""The Ray actor of an experiment's member: a usual one, with methods to observe and disturb it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.charts.events import Event
from raycons.consensus.contract import Term
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments.contract import MemberLog, log_of
from raycons.lab.experiments.explanations.recorder import CauseLog, CauseRecorder, Chunk
from raycons.lab.variants.links import Links
from raycons.lab.variants.runner import ExperimentRunner, MessageCounts
from raycons.runtime.member.actor import Member
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.monitoring.trace_recorder import (
    MAX_MESSAGES_PER_POLL,
    member_label,
)
from raycons.runtime.member.spec import MemberSpec

if TYPE_CHECKING:
    from raycons.lab.experiments.objects.reports import ObjectReports


class Observation(NamedTuple):
    """A member's state, with its events and messages since the last observation."""

    at_s: float  # on its host's clock, as are the events
    led_term: Term  # 0: it is not a leader
    commit: Index
    events: list[Event]
    sent: MessageCounts
    log: MemberLog | None
    failure: str  # the exception that has stopped it; "": none
    decisions: Sequence[bytes] = ()  # of a `Node`
    remarks: Sequence[str] = ()  # on its persistent fields
    object_reports: ObjectReports | None = None
    causes: Sequence[Chunk] = ()


class MemberUnderTest(Member):
    """Unlike a usual member, it is never restarted by Ray, and exits with its driver."""

    _recorder: CauseRecorder | None = None
    _never = asyncio.Event()  # it keeps its waiters from the garbage collector

    def __init__(self, spec: MemberSpec) -> None:
        super().__init__(spec)
        self._object = None
        if spec.state_machine and spec.duty.applies:
            from raycons.lab.experiments.objects.reports import ReportingObject

            self._object = self._member_process.user_object = ReportingObject(None)

    @property
    def _runner(self) -> ExperimentRunner:
        runner = self._member_process.shell
        assert isinstance(runner, ExperimentRunner)
        return runner

    async def observe(self, with_log: bool) -> Observation:
        """Report the news; the first call starts the recording."""
        runner, process = self._runner, self._member_process
        replica = getattr(runner.engine, "replica", None)
        if self._recorder is None:
            status = runner.engine.status(boottime())
            self._recorder = CauseRecorder(process.spec.id, boottime, CauseLog(boottime))
            self._recorder.log.watch_engine(runner.engine)
            self._recorder.role_changed(status["role"], status["term"], "started")
            runner.set_recorder(self._recorder)
        commit = replica.commit if replica else 0
        self._recorder.committed(commit)
        sent = runner.sent.copy()
        runner.sent.clear()
        reports = None
        if self._object is not None:
            name, with_copy = member_label(process.spec.id), with_log and not process.reason
            reports = self._object.machine.report(name, with_copy=with_copy)
        return Observation(
            boottime(),
            replica.term if replica and runner.engine.is_leader else 0,
            commit,
            self._recorder.take(MAX_MESSAGES_PER_POLL),
            sent,
            log_of(replica) if replica and (with_log or process.reason) else None,
            process.reason,
            object_reports=reports,
            causes=self._recorder.log.take(),
        )

    async def wait_forever(self) -> None:
        """Never return, so that the caller notices when this actor dies."""
        await self._never.wait()

    async def set_links(self, links: Links) -> None:
        """Replace all delays and cuts."""
        self._runner.set_links(links)

    async def transfer(self, successor: ReplicaId) -> bool:
        """Begin to hand leadership over; returns whether that is possible now."""
        engine: Any = self._runner.engine
        refusal = engine.replica.transfer(successor, boottime())
        self._runner._schedule_turn()
        return refusal is None
