"""Runs a member's engine on an event loop, with clock, timer, syncer and transport.

The engine is deterministic and has no I/O. The shell passes events to it, and carries out its
requests:

    transport --received--> engine      engine --send, respond--> transport
    timer     --tick----->  engine      engine --sync--> syncer --durable--> engine

Everything runs on one event loop, one callback at a time. `end_of_turn` runs once after all events
of a turn of the loop, so that messages that arrive together are stored, sent and answered together.
"""

import asyncio
import logging
import os
import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import Bundle
from raycons.consensus.paxos.multipaxos.ballots import ballot_text, round_of
from raycons.runtime.member.admission import rejection_reason
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.contract import GroupEngine
from raycons.runtime.member.disk_space import UNLIMITED, GroupDiskSpace
from raycons.runtime.member.links import PeerLinks
from raycons.runtime.member.load import LoadMeter
from raycons.runtime.member.monitoring.metrics import MetricCounters, MetricsExporter
from raycons.runtime.member.monitoring.report import brief_s
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder
from raycons.runtime.member.opening import open_engine
from raycons.runtime.member.protocol import (
    GROUP,
    Answer,
    CheckStore,
    DiskFull,
    GetStatus,
    RefusalCode,
    Refused,
    StatusReply,
    Submit,
)
from raycons.runtime.member.protocols import MakeReplica
from raycons.runtime.member.serving.archiving import Archiving
from raycons.runtime.member.serving.command_pacing import cut_to_size
from raycons.runtime.member.storage.kernel_syncer import make_syncer
from raycons.runtime.member.storage.layout import read_identity
from raycons.runtime.member.storage.peers import PeerTable
from raycons.runtime.member.storage.syncer import Syncer
from raycons.runtime.stamps import date_stamp
from raycons.runtime.state_machines.contract import VERSION, Machine, State
from raycons.runtime.store.contract import Store
from raycons.runtime.store.free_space import FreeSpace, SpaceLevel
from raycons.runtime.transport.contract import Address, ClientId, Greeting, MemberTransport, PeerId
from raycons.runtime.transport.network_filter import NetworkFilter

if TYPE_CHECKING:
    from raycons.runtime.member.process.store_checks import StoreChecks

log = logging.getLogger(__name__)


LATE_S = 0.05  # if a timer is this late, the loop was blocked or the process was paused

# Event loops round times to milliseconds, so a timer can fire too early, which wastes a turn. To
# avoid this, distant timers are set a little later, but near ones must be precise.
TIMER_GRAIN_S = 0.0005
FAR_S = 0.03  # more than the time that a follower defers applying
FAR_GRAIN_S = 0.0015


def unbundled(message: Any) -> tuple[Any, ...]:
    """The protocol's messages in one frame to a peer."""
    return message.messages if type(message) is Bundle else (message,)


class EngineRunner:
    """One serving replica: implements the engine's `EnginePorts` and the transport's
    `MemberHandler`.
    """

    def __init__(
        self,
        *,
        greeting: Greeting,
        store: Store,
        make_machine: Callable[[State], Machine],
        raft: RaftSettings,
        member: MemberSettings,
        durable_store: bool,
        failed: Callable[[BaseException], None],
        retired: Callable[[str], None],
        process_status: Callable[[], dict[str, Any]] = dict,
        make_replica: MakeReplica | None = None,
        version: int = VERSION,
        stamp: Callable[[], bytes] = date_stamp,
    ) -> None:
        """Open the replica in `store`; it takes part once `start` provides a transport.

        `greeting` is this member's identity. `failed` is called once, with the exception, if the
        replica cannot continue; `retired` if the group removed this replica. `durable_store` is
        False for a store in memory. `process_status` returns what the status says of the process.
        """
        self._greeting = greeting
        self._duty = read_identity(store, GROUP).duty
        self._process_status = process_status
        self._failed = failed
        self._retired = retired
        self._loop = asyncio.get_running_loop()
        self._peers = PeerTable(store)
        self._transport: MemberTransport | None = None
        self.gate = NetworkFilter()  # for the transport
        self._connected: set[PeerId] = set()
        self._last_contact: dict[PeerId, float] = {}
        self._rejected: dict[PeerId, tuple[int, str]] = {}  # the peer's `opening`, and the reason
        self.missing_file = ""  # of the store; see `withdraw`
        self._timer: asyncio.TimerHandle | None = None
        self._armed_for = NEVER
        self._armed_far = True  # whether the timer's deadline was distant when it was set
        self._turn_scheduled = False
        self._turn_owed = False  # whether an event may have left work for `end_of_turn`
        self._links = PeerLinks(greeting.id)
        self.stopped = False
        self._heartbeat_s = raft.heartbeat_interval_s
        self._brief_s = brief_s(raft)
        self._opened_at = boottime()
        self._asked_sync = 0  # the newest write with a requested sync
        # the command whose latency is measured: its client, its request, and when it arrived
        self._probe: tuple[ClientId, int, float] | None = None
        self._messages_sent = 0  # to peers
        self.meter = MetricCounters()
        self._load = LoadMeter(boottime())
        self._room = GroupDiskSpace()
        self.snapshot_room_bytes = UNLIMITED, UNLIMITED  # without and with the disk's spare room
        self.archiving = Archiving(self)
        self.store_checks: StoreChecks | None = None  # the process sets them
        self._recorder: TraceRecorder | None = None  # records events for a tracing tool
        self.engine: GroupEngine = open_engine(
            group=GROUP,
            store=store,
            make_machine=make_machine,
            ports=self,
            raft=raft,
            member=member,
            random=random.Random(),
            now=boottime(),
            make_replica=make_replica,
            version=version,
            stamp=stamp,
        )
        # The last step, so that no syncer remains if the replica could not be opened.
        self._syncer: Syncer = make_syncer(
            store, self._loop, self._on_durable, on_disk=durable_store
        )

    # --- life -------------------------------------------------------------------------------------

    def start(self, transport: MemberTransport) -> None:
        """Take part in the group, through `transport`."""
        self._transport = transport
        self._report_all_connected()  # if it is the only member
        self._end_turn()

    async def stop(self) -> None:
        """Write pending state to the store, and close everything except the store."""
        if not self.stopped:
            self.engine.shutdown()
        await self.abandon()

    def withdraw(self, missing_file: str) -> None:
        """Stop taking part in the group, because a restart would not find this file of the store.

        The store is still open, so clients can copy its state. The status reports the replica as
        retired, so that it is replaced.
        """
        self.missing_file = missing_file
        self.gate.isolate()
        self.event("files-gone", {"warning": self._withdrawal_reason()})

    def _withdrawal_reason(self) -> str:
        return f"{self.missing_file} is gone, so this replica accepts no more writes"

    async def abandon(self) -> None:
        """Close everything except the store, without writing to it, as after a failure."""
        self.stopped = True
        if self._timer is not None:
            self._timer.cancel()
        if self.store_checks is not None:
            self.store_checks.close()
        await self._syncer.close()
        if self._transport is not None:
            await self._transport.close()

    # --- requests of the engine (EnginePorts) -----------------------------------------------------

    def send(self, to: PeerId, message: Any) -> None:
        self._messages_sent += len(unbundled(message))
        if self._recorder is not None:
            self._recorder.sent(to, message)
        if self._transport is not None:
            self._transport.send(to, GROUP, message)

    def respond(self, client: ClientId, message: Any) -> None:
        if self._recorder is not None:
            self._recorder.replied(client, message)
        probe = self._probe
        if probe is not None and type(message) is Answer:
            if message.request == probe[1] and client == probe[0]:
                self.meter.commit_took(boottime() - probe[2])
                self._probe = None
        if self._transport is not None:
            self._transport.respond(client, GROUP, message)

    def buffered_bytes(self, client: ClientId) -> int:
        return 0 if self._transport is None else self._transport.buffered_bytes(client)

    def is_connected(self, client: ClientId) -> bool:
        return self._transport is not None and self._transport.is_connected(client)

    def flush(self) -> None:
        if self._transport is not None:
            self._transport.flush()

    def flush_and_yield(self) -> None:
        """See EnginePorts: the receivers on this host can run first if there are few cores."""
        self.flush()
        os.sched_yield()

    def sync(self, number: int) -> None:
        if self._recorder is not None:
            self._recorder.sync_requested(number)
        self._asked_sync = number
        self._syncer.request(number)

    def event(self, name: str, fields: dict[str, Any]) -> None:
        """See EnginePorts: log and count the event."""
        self.meter.count_event(name, fields)
        if self._recorder is not None:
            self._recorder.event(name, fields)
        details = " ".join(f"{key}={value!r}" for key, value in fields.items())
        if round_of(fields.get("term", 0)):
            details += f" ballot={ballot_text(fields['term'])}"
        if self._duty:
            details += f" duty={self._duty.name.lower()}"
        level = logging.WARNING if "warning" in fields else logging.INFO
        log.log(level, "event=%s replica=%d %s", name, self._greeting.id, details)
        if name == "retired":
            self._retired(str(fields.get("reason", "the group refused this identity")))

    # --- events of the transport (MemberHandler) --------------------------------------------------

    def admit(self, greeting: Greeting) -> str | None:
        configuration = self.engine.configuration
        reason = rejection_reason(self._greeting, configuration, self._peers, greeting)
        if reason is not None and greeting.id in configuration.ids:
            self._rejected[greeting.id] = greeting.opening, reason
        return reason

    def connected(self, peer: PeerId, greeting: Greeting) -> None:
        self._connected.add(peer)
        self._rejected.pop(peer, None)
        self._last_contact[peer] = boottime()
        before = self._peers.addresses.get(peer)
        if self._peers.record_peer(greeting):
            self._syncer.request(self._asked_sync)  # the same number again, for the peer's record
        if self._peers.addresses.get(peer) != before:
            self._refresh_addresses()
        self._report_all_connected()
        self._schedule_turn()

    def _report_all_connected(self) -> None:
        others = self.engine.configuration.ids - {self._greeting.id}
        if others <= self._connected and not self.stopped:
            self._call_engine(self.engine.all_connected, boottime())

    def lost(self, peer: PeerId) -> None:
        self._connected.discard(peer)
        now = boottime()
        self._last_contact[peer] = now
        if not self.stopped:
            if self._recorder is not None:
                self._recorder.lost(peer)
            self._call_engine(self.engine.connection_lost, peer, now)
            self._schedule_turn()

    def received(self, sender: PeerId, group: int, message: Any) -> None:
        if type(message) is DiskFull:
            self._room.note_full(sender, message, boottime())
        elif group == GROUP and not self.stopped:
            if self._recorder is not None:
                self._recorder.received(sender, message)
            try:
                if self.engine.receive(sender, message, boottime()):
                    self._turn_owed = True
            except BaseException as error:  # noqa: BLE001  reported, and ends the replica
                self._fail(error)

    def client_connected(self, client: ClientId) -> None:
        if not self.stopped:
            self._call_engine(self.engine.client_connected, client)
            self.archiving.connected(client)

    def client_received(self, client: ClientId, group: int, message: Any) -> None:
        if group != GROUP or self.stopped:
            return
        if self._recorder is not None:
            self._recorder.requested(client, message)
        was_owed, self._turn_owed = self._turn_owed, True
        now = boottime()
        if type(message) is GetStatus and message == GetStatus(message.request):
            # The engine does not know the process, and Ray may not be there to ask it.
            status = msgspec.msgpack.encode(self.status())
            self.respond(client, StatusReply(message.request, status))
            return
        if type(message) is GetStatus and type(message.verify) is CheckStore and self.store_checks:
            progress = msgspec.msgpack.encode(self.store_checks.poll(client))
            self.respond(client, StatusReply(message.request, progress))
            return
        if self.archiving.link is not None and self.archiving.takes(client, message, now):
            return
        if type(message) is Submit:
            if self.missing_file:
                why = self._withdrawal_reason()
                self.respond(client, Refused(message.request, RefusalCode.NOT_LEADER, 0, why))
                return
            if self._room.guarded:
                if self.engine.state is not None:  # reserve no room for operations that are cut
                    message, _ = cut_to_size(self.engine.state, message, {})
                reason = self._room.rejection_reason(message, self.engine.state)
                if reason is not None:
                    self.respond(client, Refused(message.request, reason[0], 0, reason[1]))
                    return
            self.meter.submitted(len(message.payload))
            if now >= self._load.due_at:
                self.engine.set_load(self._load.measure(now))
            if self._probe is None or now - self._probe[2] > 1.0:
                self._probe = (client, message.request, now)
        try:
            self._turn_owed = self.engine.handle_client(client, message, now) or was_owed
        except BaseException as error:  # noqa: BLE001  reported, and ends the replica
            self._fail(error)

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        if self.store_checks is not None:
            self.store_checks.cancel(client)
        if not self.stopped:
            self.archiving.gone(client)
            self._call_engine(self.engine.client_disconnected, client, died)
            self._schedule_turn()

    def turn_over(self) -> None:
        if self._turn_owed:
            self._end_turn_at(boottime())

    # --- disk, timer, turns -----------------------------------------------------------------------

    def _on_durable(self, number: int) -> None:
        if self.stopped or self.missing_file:
            return
        if self._recorder is not None:
            self._recorder.synced(number)
        now = boottime()
        if self._call_engine(self.engine.durable, number, now):
            self._end_turn_at(now)

    def _schedule_turn(self) -> None:
        if not self._turn_scheduled:
            self._turn_scheduled = True
            self._loop.call_soon(self._scheduled_turn)

    def _scheduled_turn(self) -> None:
        self._turn_scheduled = False
        self._end_turn()

    def _end_turn(self) -> None:
        self._end_turn_at(boottime())

    def _end_turn_at(self, now: float) -> None:
        if self.stopped:
            return
        self._turn_owed = False
        try:
            self.engine.end_of_turn(now)
        except BaseException as error:  # noqa: BLE001  reported, and ends the replica
            self._fail(error)
            return
        deadline = max(now, self.engine.next_deadline())  # 0: the engine has more work at once
        armed_for, heartbeat_s = self._armed_for, self._heartbeat_s
        # Keep an overdue timer: it reveals that this process was paused, and makes a follower read
        # its messages before it starts an election. A new timer would hide the pause.
        if now <= armed_for and (
            deadline < armed_for
            or (
                self._armed_far
                and armed_for < now + 2 * heartbeat_s
                and deadline > armed_for + heartbeat_s
            )
        ):
            self._arm(deadline)
        if self._links.are_outdated(self.engine):
            self._refresh_addresses()
        self._syncer.yield_to_disk(now)

    def _arm(self, deadline: float) -> None:
        # Deadlines mostly move later, as the election timeout does with each heartbeat. To avoid a
        # new timer for each message, keep the old one until it would soon wake an idle follower for
        # nothing. A timer that was near when it was set is always kept, which saves a busy follower
        # two new timers for each entry.
        if self._timer is not None:
            self._timer.cancel()
        self._armed_for = deadline
        delay = deadline - boottime()  # measured now, because the turn may have been long
        self._armed_far = delay > FAR_S
        if delay > 0.0:
            delay += FAR_GRAIN_S if self._armed_far else TIMER_GRAIN_S
        self._timer = self._loop.call_later(max(0.0, delay), self._timer_fired)

    def _timer_fired(self) -> None:
        self._timer = None
        now = boottime()
        if now - self._armed_for <= LATE_S:
            self._tick_at(now)
        elif self.engine.is_leader:
            # This leader's heartbeats are overdue. But unread messages may show that there is a new
            # leader, or that the followers are still connected. The loop reads sockets after the
            # callbacks of `call_soon`, so this needs two of them.
            self._loop.call_soon(self._loop.call_soon, self._tick)
        else:
            # After a pause, a follower's election timeout has passed, although it was the follower
            # that did not read. If the whole host was paused, so was a leader on it. So read
            # messages first.
            self._timer = self._loop.call_later(self._heartbeat_s, self._tick)

    def _tick(self) -> None:
        self._tick_at(boottime())

    def _tick_at(self, now: float) -> None:
        if not self.stopped:
            self._armed_for = NEVER
            self._call_engine(self.engine.tick, now)
            self._end_turn_at(now)

    def run(self, event: Callable[[float], object]) -> None:
        """Call a function that uses the engine with the time, in a turn of its own."""
        if not self.stopped:
            self._call_engine(event, boottime())
            self._end_turn()

    def _call_engine[T](self, event: Callable[..., T], *arguments: Any) -> T | None:
        """Call the engine; returns None after an error, which ends the replica."""
        try:
            return event(*arguments)
        except BaseException as error:  # noqa: BLE001  reported, and ends the replica
            self._fail(error)
            return None

    def _fail(self, error: BaseException) -> None:
        if not self.stopped:
            self.stopped = True
            self._failed(error)

    def has_room(self, left: FreeSpace) -> None:
        """Handle the free space on this member's disk, which is reported several times a second."""
        if self.stopped:
            return
        now, configuration, before = boottime(), self.engine.configuration, self._room.full
        sharing = max(1, configuration.on_host_of(self._greeting.id))
        own = DiskFull(left.deletable_bytes // sharing, left.freeing, left.takes_calls)
        self.snapshot_room_bytes = left.writable_bytes // sharing, own.deletable_bytes
        if left.room is SpaceLevel.NONE:
            self._room.note_full(self._greeting.id, own, now)
            for peer in configuration.ids - {self._greeting.id}:
                self.send(peer, own)
        self._room.update(configuration, now, None if left.room is SpaceLevel.NONE else own)
        self.engine.set_disk_pressure(scarce=left.room is not SpaceLevel.ENOUGH)
        self.engine.set_free_space(left.free_bytes, left.margin_bytes)
        if self._room.full != before:
            data = "refused" if self._room.full else "taken"
            log.warning("event=room replica=%d data=%s", self._greeting.id, data)

    @property
    def is_disk_exhausted(self) -> bool:
        return self._room.is_exhausted

    def may_delete(self, size_bytes: int) -> bool:
        """Whether the disks have room to delete values of this size now; the caller then does."""
        return self._room.reserve(size_bytes)

    # --- addresses --------------------------------------------------------------------------------

    def record_addresses(self, addresses: dict[PeerId, Address]) -> None:
        """Record addresses that were found through Ray."""
        if self._peers.record_addresses(addresses):
            self._refresh_addresses()

    def unreachable(self, seconds: float) -> list[PeerId]:
        """The peers of the configuration that have had no connection for this time."""
        now = boottime()
        wanted = self.engine.configuration.ids - {self._greeting.id}
        return sorted(
            peer
            for peer in wanted - self._connected
            if now - self._last_contact.setdefault(peer, now - seconds) >= seconds
        )

    def _refresh_addresses(self) -> None:
        """Tell the transport which connections to keep."""
        links, known, transport = self._links, self._peers.addresses, self._transport
        links.update(self.engine, known)
        if transport is not None:
            if not transport.address.port:
                # With transport="actor", members find each other by name, so only the ids matter.
                known = dict.fromkeys(links.ids, Address("", 0))
            transport.update_addresses({id: at for id, at in known.items() if id in links.ids})
            self.engine.update_addresses(links.for_clients(known, transport.address))

    # --- what others ask --------------------------------------------------------------------------

    def status(self) -> dict[str, Any]:
        """The engine's status, with the fields of the shell and the process."""
        status = {**self._process_status(), **self._replica_status()}
        status["connections"] = sorted(self._connected)
        status["cut_off_from"] = self._cut_off_from()
        status["opening"] = self._greeting.opening
        status["rejects"] = {str(peer): why for peer, why in self._rejected.items()}
        if self.missing_file:
            status |= {"state": "retired", "role": "", "missing_file": self.missing_file}
            status["reason"] = self._withdrawal_reason()
        self.meter.synced(self._syncer.take_durations())
        status["sync_s"] = self.meter.usual_sync_s
        status["messages_sent"] = self._messages_sent
        status["refuses_data"] = self._room.full
        if self._transport is not None:
            status["transport_counters"] = dict(self._transport.counters)
        return status

    def _cut_off_from(self) -> list[PeerId]:
        """The peers that this member has been unable to reach for more than a moment."""
        since = boottime() - self._brief_s
        return [
            peer
            for peer in sorted(self.engine.configuration.ids - {self._greeting.id})
            if self.gate.separates(peer)
            or (
                peer not in self._connected
                and max(self._opened_at, self._last_contact.get(peer, 0.0)) < since
            )
        ]

    def _replica_status(self) -> dict[str, Any]:
        now = boottime()
        return {**self.engine.status(now), **self.archiving.status(now)}

    def set_recorder(self, recorder: TraceRecorder | None) -> None:
        """Record events with `recorder`; None: stop recording."""
        self._recorder = recorder

    def publish_metrics(self, exporter: MetricsExporter) -> None:
        """Publish the metrics in Ray; called about once a second."""
        if not self.stopped:
            self.meter.synced(self._syncer.take_durations())
            exporter.publish(self.meter, self._replica_status, self._transport)
