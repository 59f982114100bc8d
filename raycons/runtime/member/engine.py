"""A member's engine carries out the replica's effects on store, transport and state machine.

It is pure, without clock, threads, sockets and Ray. The member's shell runs it on an event loop,
and the simulator runs the same object in virtual time.

    events                                   effects of the replica
    receive, client, durable, tick, ...      Persist        -> store.write, ports.sync
        |                                    Send           -> ports.send, when its write is durable
        v                                    Apply          -> machine.apply, answers to clients
    replica --drain, once a turn-->          ReadReady      -> machine.query
                                             StageChunk, InstallSnapshot, StreamSnapshot

`end_of_turn` carries out the effects of all events since the last call. Call it after every event,
or after several that arrived together. After an answer from a follower or from the disk, or a
command, the call may be unnecessary: `receive`, `durable` and `handle_client` return whether it is
needed.

The engine leaves the rest to the helpers in `serving`. Each has a `step(now)`, which does the work
that is due, so a turn is a list of steps. A helper that rarely has work says so in a plain
attribute, `in_use` or `due_at`, which saves the call.

Writing and applying take the most time, so messages leave before both. A follower defers applying
until its disk has begun the last write, or for 20 ms. Applying holds the interpreter's lock, which
a thread needs to begin a sync, and occupies a core that the leader may need. A member with waiting
clients, usually the leader, applies at once.

The applied state is written later (see `applier` and `state`). The log keeps all entries that are
not in the durable state, so a restart replays only the latest ones.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence
from functools import partial
from random import Random
from typing import Any

import msgspec

from raycons.config import MIB, MemberSettings, RaftSettings
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import (
    NEVER,
    Apply,
    Entry,
    EntryKind,
    InstallSnapshot,
    Outdated,
    Persist,
    PersistAccepted,
    ReadFailed,
    ReadReady,
    Retired,
    RoleChanged,
    Send,
    StageChunk,
    StreamSnapshot,
    WriteNumber,
)
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.contract import Addresses
from raycons.runtime.member.monitoring.report import (
    CommitHistory,
    RoleChange,
    RoleHistory,
    TimeoutCheck,
    replica_status,
)
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import CopyReport, Propose, Submit
from raycons.runtime.member.protocols import ANSWERS, PROTOCOLS, MakeReplica
from raycons.runtime.member.serving.applier import BACKLOG_BYTES, Applier, OutdatedRelease
from raycons.runtime.member.serving.gathering import SMALL_BYTES
from raycons.runtime.member.serving.peer_copies import PeerCopies
from raycons.runtime.member.serving.proposals import DueCommands, Proposals
from raycons.runtime.member.serving.requests import PendingRequests
from raycons.runtime.member.serving.separate_roles import (
    PeersAsClients,
    ProposerService,
    ReplicaService,
)
from raycons.runtime.member.serving.service import ClientService
from raycons.runtime.member.serving.streams import StateStreams
from raycons.runtime.member.storage.layout import read_identity
from raycons.runtime.member.storage.log_size import NeededLog
from raycons.runtime.member.storage.snapshot_room import SnapshotRoom
from raycons.runtime.state_machines.contract import (
    STAMPED_FORMAT,
    VERSION,
    Machine,
    NullMachine,
    State,
)
from raycons.runtime.store.contract import Store
from raycons.runtime.transport.contract import ClientId

# Sync a received snapshot in parts: one large sync would delay all others on that disk.
UNSYNCED_BYTES = MIB // 2
WHOLE_LOG = NeededLog()


class Engine:
    """One replica of one group, with its log, state and clients."""

    def __init__(
        self,
        *,
        group: int,
        store: Store,
        make_machine: Callable[[State], Machine],
        ports: EnginePorts,
        raft: RaftSettings,
        member: MemberSettings,
        random: Random,
        now: float,
        version: int = VERSION,
        make_replica: MakeReplica | None = None,
        stamp: Callable[[], bytes] = bytes,
    ) -> None:
        """Open the group's replica in `store`, which `bootstrap` created.

        `version` is the newest format that this release can decode. `make_replica` replaces the
        protocol's own replica in an experiment. `stamp` makes the `stamps` of entries.

        Raises StoreCorrupt if the records are inconsistent, and OutdatedRelease if the group uses a
        newer format.
        """
        self.group = group
        self.settings = member
        self._store = store
        self._ports = ports
        self.identity = read_identity(store, group)
        protocol = PROTOCOLS[self.identity.protocol]
        self._peer_messages = protocol.messages
        self._storage = protocol.storage(store, group, member)
        _, configuration = self._storage.start.configurations[-1]
        if configuration.version > version:
            raise OutdatedRelease(configuration.version, version)
        self.state = self._storage.state
        duty = self.identity.duty
        self._machine = make_machine(self.state) if duty.applies else NullMachine()
        self._machine.load()
        self._user_code = self._machine.user_code()
        self.replica = (make_replica or protocol.replica)(
            self.identity.id, self._storage.start, raft, random, now, version
        )
        if self._user_code is not None:  # until `ObjectUpkeep` has seen the stored code run
            self.replica.versions.offered = min(version, STAMPED_FORMAT - 1)

        make_service: Callable[..., ClientService] = ClientService
        if duty == Duty.REPLICA:
            make_service = partial(ReplicaService, random=random)
        elif duty != Duty.ALL:
            make_service, ports = ProposerService, PeersAsClients(ports)
        self._requests = PendingRequests(ports)
        self._requests.runs_user_code = self._user_code is not None
        self._held: deque[Send] = deque()  # messages that wait for the disk, in the order of writes
        self._persisted: WriteNumber = 0  # the newest write with a requested sync
        self._durable: WriteNumber = 0  # the newest write that is on disk
        self._staged_bytes = 0  # of a snapshot, since the last sync for it
        self._disk_idle = True  # False: the last write may not have begun

        self._roles = RoleHistory()
        self._commits = CommitHistory(raft, now)
        self._timeout_check = TimeoutCheck(self.replica, self._ports, now)
        self._opened_at = now
        self.snapshots_installed = 0
        self.messages_ignored = 0  # known messages that this sender should not send
        self._room = SnapshotRoom()
        self.replica.admit_chunk = self._room.admit

        self._applier = Applier(
            self._storage,
            self._machine,
            self._requests,
            ports,
            member,
            version,
            self._configuration_changed,
        )
        self._streams = StateStreams(
            self.replica,
            self._storage,
            self._machine,
            self._applier,
            ports,
            random,
            member.snapshot_chunk_bytes,
            self.status,
        )
        self._service: ClientService = make_service(
            self.replica,
            self._machine,
            self.state,
            self._requests,
            self._streams,
            ports,
            self.status,
            member,
        )
        self._service.stamp, self._service.committed = stamp, (0, now)
        self._proposals = Proposals(self.replica, self._service, self._ports, duty)
        self._due = DueCommands(
            self.replica,
            self._machine,
            self.state,
            self._service,
            self._proposals,
            self._ports,
            member,
            now,
        )

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: ReplicaId, message: Any, now: float) -> bool:
        """See GroupEngine.

        Acknowledgements beyond a quorum need no end of turn, and neither do most answers to
        heartbeats, which are all that an idle leader receives. Other work has its own event or
        deadline.
        """
        if type(message) is TimeoutNow and self._user_code and not self._user_code.can_serve:
            return False  # the leader has not heard yet that this member is restoring
        if type(message) in self._peer_messages:
            self.replica.receive(sender, message, now)
        elif type(message) is Propose:
            if self.is_leader:
                self._proposals.propose_once(message.command, now)
        elif type(message) is CopyReport:
            self._service.copies.add(sender, message, now)
        elif not self._service.handle_peer(sender, message, now):
            self.messages_ignored += 1
        return type(message) not in ANSWERS or self._has_work()

    def client_connected(self, client: ClientId) -> None:
        """See GroupEngine: the member tells the client who the leader is."""
        self._service.connected(client)

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        self._service.disconnected(client, died)

    def handle_client(self, client: ClientId, message: Any, now: float) -> bool:
        """See GroupEngine.

        A small command needs no end of turn while the leader syncs an uncommitted entry, because
        its own sync could not begin anyway. It shares an entry with those that arrive until that
        sync or that commit ends the turn. If the followers' disks are faster, it does not wait.
        A busy leader may wait longer (see `linger`).
        """
        if not self._service.handle_request(client, message, now):
            self.messages_ignored += 1
        is_small = type(message) is Submit and len(message.payload) <= SMALL_BYTES
        return not (is_small and self._proposals.keeps_gathering(self._durable < self._persisted))

    def update_addresses(self, addresses: Addresses) -> None:
        """See GroupEngine: the member sends them to its clients."""
        self._service.update_addresses(addresses)

    def all_connected(self, now: float) -> None:
        self.replica.all_connected(now)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        self.replica.connection_lost(peer, now)
        self._service.connection_lost(peer)

    def durable(self, number: int, now: float) -> bool:
        """See GroupEngine: sends the messages that waited for these writes."""
        self._disk_idle = True
        if number > self._durable:
            self._durable = number
        self.replica.durable(number, now)
        held = self._held
        while held and held[0].after <= number:
            send = held.popleft()
            self._ports.send(send.to, send.message)
        storage = self._storage
        needed = self._streams.snapshots.retention.needed(now) if storage.log_is_long else WHOLE_LOG
        cut = storage.durable(number, needed)
        if cut is not None:
            fields = {"through": cut, "log_bytes": self._storage.log_bytes}
            self._ports.event("log-compacted", fields)
        return self._has_work()

    def _has_work(self) -> bool:
        if self._service.gathered and not self._proposals.keeps_gathering(
            self._durable < self._persisted
        ):
            return True
        return self.replica.pending or bool(self._applier.waiting)

    def tick(self, now: float) -> None:
        self.replica.tick(now)
        if now >= self._due.due_at:
            self._due.step(now)
        if self._service.watches.in_use:
            self._proposals.revoke_leases(now)
        self._service.tick(now)
        if now >= self._timeout_check.due_at:
            self._timeout_check.step(now)

    def next_deadline(self) -> float:
        return min(
            self.replica.next_deadline(),
            self._proposals.linger.until,
            self._due.due_at,
            self._applier.apply_at,
            self._applier.write_out_at,
            self._service.next_deadline(),
            self._streams.next_deadline() if self._streams.in_use else NEVER,
        )

    @property
    def is_leader(self) -> bool:
        role: str = self.replica.role
        return role == "leader"

    def end_of_turn(self, now: float) -> None:
        self._proposals.step(now)
        for effect in self.replica.drain(now):
            _PERFORM[type(effect)](self, effect, now)
        if self._storage.staging and not self.replica.incoming:
            self._storage.unstage()
        if self._applier.waiting:
            self._apply_committed(now)
        self._service.step(now)
        if now >= self._applier.write_out_at:
            self._applier.flush_chunk(now)
        if self._streams.in_use:
            self._streams.step(now)
        if now >= self._commits.due_at:
            self._commits.add(self.replica.commit, now)

    def _apply_committed(self, now: float) -> None:
        """Apply a slice of the entries, unless a follower can defer that for its disk."""
        applier = self._applier
        if self._disk_idle or now >= applier.apply_at or self._service.needs_entries():
            applier.apply(now)
            if self._due.due_at < NEVER:
                self._due.applied(now)
        if applier.waiting_bytes > BACKLOG_BYTES and self.replica.role != "leader":
            applier.shorten_backlog(self.replica.settings.max_inflight_bytes, now)

    def set_load(self, load: float) -> None:
        """See GroupEngine: a busy member that takes commands waits for fuller entries."""
        if self._service.shares_entries(self.configuration.version):
            self._proposals.linger.set_load(load)

    def set_disk_pressure(self, *, scarce: bool) -> None:
        """See GroupEngine: keep a shorter log."""
        self._storage.set_disk_pressure(scarce=scarce)

    def set_free_space(self, free_bytes: int, margin_bytes: int) -> None:
        """See GroupEngine: decline snapshots that do not fit."""
        self._room.measured(free_bytes, margin_bytes)

    def shutdown(self) -> None:
        """See GroupEngine: write the state, so that a restart replays almost nothing."""
        self._applier.shutdown()
        self._streams.close()

    # --- effects ----------------------------------------------------------------------------------

    def _persist(self, effect: Persist | PersistAccepted, now: float) -> None:
        self._ports.flush()
        self._storage.persist(effect)
        self._ports.sync(effect.number)
        self._persisted = effect.number
        self._disk_idle = False

    def _send(self, effect: Send, now: float) -> None:
        if effect.after <= self._durable:
            self._ports.send(effect.to, effect.message)
        else:
            self._held.append(effect)

    def _apply(self, effect: Apply, now: float) -> None:
        self._applier.add(effect.entries, now)
        self._service.committed = effect.entries[-1].time_us, now
        self._room.declined_bytes = 0  # the log has reached this member after all

    def _configuration_changed(self, index: Index, configuration: Configuration) -> None:
        self._service.configuration_changed(index, configuration)

    def _read_ready(self, effect: ReadReady, now: float) -> None:
        if effect.context < 0:  # a question of `bounded`
            self._service.bounded.confirmed(effect.context, effect.index)
        else:
            self._requests.confirm_read(effect.context, effect.index)

    def _read_failed(self, effect: ReadFailed, now: float) -> None:
        if effect.context < 0:
            self._service.bounded.failed(effect.context, effect.reason, now)
            return
        leader = self._service.leader_hint(self.replica.leader)
        self._requests.fail_read(effect.context, leader, effect.reason)

    def _role_changed(self, effect: RoleChanged, now: float) -> None:
        if effect.role != "leader":
            while (self._requests.commands or self._requests.changes) and self._applier.waiting:
                self._applier.apply(now)  # answer committed requests before failing the rest
                if self._applier.is_blocked:
                    break
        if self._roles.is_leader:
            self._service.led_until = now
        fields = msgspec.structs.asdict(effect)
        led_at = max(self.replica.leader_heard_at, self._service.led_until)
        self._roles.add(RoleChange(now, **fields), led_at)
        self._ports.event("role-changed", fields)
        if self._user_code is not None:
            self._user_code.note_role(effect.term, is_leader=effect.role == "leader")
        if effect.role != "leader":
            self._service.leadership_lost(effect.leader)
        if effect.leader:
            self._requests.transfers_ended(effect.leader)
            self._service.leader_elected(effect.term, effect.leader)
            self._machine.note_leader(effect.term)
        self._due.role_changed(effect, now)

    def _retired(self, effect: Retired, now: float) -> None:
        self._held.clear()
        self._ports.event("retired", {"reason": effect.reason})

    def _outdated(self, effect: Outdated, now: float) -> None:
        raise OutdatedRelease(effect.group, effect.handled)

    def _stage_chunk(self, effect: StageChunk, now: float) -> None:
        # Writing a piece takes a while, so let other processes on this core commit first.
        self._storage.stage(effect, self._ports.flush_and_yield)
        self._streams.snapshots.received(effect.sequence, len(effect.data))
        self._staged_bytes += len(effect.data)
        if self._staged_bytes >= UNSYNCED_BYTES:
            self._staged_bytes = 0
            self._ports.sync(self._persisted)  # the same number again, for the staged data

    def _install_snapshot(self, effect: InstallSnapshot, now: float) -> None:
        self._storage.install(effect)
        self._ports.sync(effect.number)
        self._persisted = effect.number
        self._applier.snapshot_installed()
        self.snapshots_installed += 1
        self._streams.snapshots.installed()
        index, term = effect.meta.last
        self._ports.event("snapshot-installed", {"index": index, "term": term})

    def _stream_snapshot(self, effect: StreamSnapshot, now: float) -> None:
        self._streams.request_snapshot(effect, now)

    # --- for the upkeep of a user's object --------------------------------------------------------

    def propose(self, command: bytes, now: float) -> None:
        """Try once to put a command of the state machine into the log, from any member."""
        self._proposals.submit(command, now)

    @property
    def peer_copies(self) -> PeerCopies:
        """What the other members have reported about a user's object."""
        return self._service.copies

    def redirect_clients(self, substitute: ReplicaId) -> None:
        """This member cannot serve, but that one can; 0 ends this."""
        self._service.copies.substitute = substitute
        if substitute:  # a query's last attempt would wait here
            self._requests.fail_confirmed_reads("it is not ready to serve the object")

    def report_copy(self, report: CopyReport) -> None:
        """Send a report to the other members that apply the log."""
        for peer in self.configuration.peers:
            if peer.duty.applies and peer.id != self.identity.id:
                self._ports.send(peer.id, report)

    def discard_log(self, through: Index, now: float) -> None:
        """Have peers that lack the entries up to `through` get a snapshot instead."""
        self._storage.discard_log(through)

    def write_state(self, now: float) -> None:
        """Write what the state machine has changed between two entries."""
        self._applier.flush_chunk(now)

    @property
    def has_joined(self) -> bool:
        """Whether the state, or a committed entry after it, lists this member."""
        meta = self._storage.snapshot_meta()
        known = [meta.configuration, *(each for _, each in meta.upcoming)]
        known += [
            msgspec.msgpack.decode(entry.data, type=Configuration)
            for entry in self.unapplied
            if entry.kind == EntryKind.CONFIGURATION
        ]
        return any(self.identity.id in each.ids for each in known)

    @property
    def unapplied(self) -> Sequence[Entry]:
        """The committed entries that wait for the state machine."""
        return self._applier.waiting

    # --- status -----------------------------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """See GroupEngine: the latest one, with the members that vote until it is in force."""
        return self.replica.listed

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        return self.replica.needed_peers

    def status(self, now: float) -> dict[str, Any]:
        """See GroupEngine; a leader includes its followers."""
        service, snapshots = self._service, self._streams.snapshots
        held_commands = service.command_pacer.held.waiting
        return {
            **replica_status(self.replica, now),
            "applied": self.state.applied[0],
            "applied_in_store": self.state.applied_in_store[0],
            "log_bytes": self._storage.log_bytes,
            "store_bytes": self._store.size_bytes(),
            "pending_commands": self._requests.count_commands() + held_commands,
            "pending_reads": len(self._requests.reads) + service.read_pacer.waiting,
            "clients": service.clients,
            "snapshots_sent": snapshots.snapshots_sent,
            "snapshots_installed": self.snapshots_installed,
            "snapshot_bytes_moved": snapshots.bytes_moved,
            "last_snapshot_bytes": snapshots.last_snapshot_bytes,
            "messages_ignored": self.messages_ignored,
            "lag_s": service.lag_s(now) if self.replica.leader else None,
            "leaderless_s": min(service.lag_s(now), now - self._opened_at),
            "earlier_commit": self._commits.earlier,
            **self._snapshot_status(),
            **self._roles.describe(now),
        }

    def _snapshot_status(self) -> dict[str, Any]:
        """Whether a snapshot is arriving, and the room that the next one lacks."""
        room, missing_bytes = self._room, 0
        if room.is_limited and self.identity.duty.applies and len(self.configuration.peers) != 1:
            missing_bytes = room.missing_bytes(room.declined_bytes or self.state.stored_bytes())
        return {
            "receives_snapshot": bool(self.replica.incoming),
            "declines_snapshot": bool(room.declined_bytes and missing_bytes),
            "snapshot_missing_bytes": missing_bytes,
        }


_PERFORM: dict[type, Callable[[Engine, Any, float], None]] = {
    Persist: Engine._persist,
    PersistAccepted: Engine._persist,
    Send: Engine._send,
    Apply: Engine._apply,
    ReadReady: Engine._read_ready,
    ReadFailed: Engine._read_failed,
    StageChunk: Engine._stage_chunk,
    InstallSnapshot: Engine._install_snapshot,
    StreamSnapshot: Engine._stream_snapshot,
    RoleChanged: Engine._role_changed,
    Retired: Engine._retired,
    Outdated: Engine._outdated,
}
