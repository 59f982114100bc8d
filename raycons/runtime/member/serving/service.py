"""Handles the requests of clients: commands, reads, changes of the members, and status.

It passes commands and reads to the replica, and records the client in `requests`, which sends the
answer later. If a request needs the leader, other members refuse it and name the leader.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any

import msgspec

from raycons.config import MIB, MemberSettings
from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, EntryId, Refusal, Replica, Term
from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.contract import Addresses
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    AWAITED,
    BOUNDED,
    COPIED,
    LOGGED,
    PROBED,
    Answer,
    ChangeMembership,
    DigestAt,
    GetStatus,
    HeldLeases,
    LeaderHint,
    LogTail,
    MembershipChanged,
    ProbeReply,
    Read,
    ReadLevel,
    ReadLog,
    RefusalCode,
    StatusReply,
    Submit,
    TransferLeadership,
)
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.member.serving.backups import WITH_HISTORY
from raycons.runtime.member.serving.bounded_reads import BoundedStalenessReads
from raycons.runtime.member.serving.command_pacing import CommandPacer
from raycons.runtime.member.serving.gathering import (
    MAX_SHARED_BYTES,
    Arrival,
    entry_data,
    in_entries,
)
from raycons.runtime.member.serving.management import CODES, plan_change
from raycons.runtime.member.serving.pacing import AnswerPacer
from raycons.runtime.member.serving.peer_copies import PeerCopies
from raycons.runtime.member.serving.pending_polls import PendingPolls
from raycons.runtime.member.serving.probes import ProbeSampler
from raycons.runtime.member.serving.requests import (
    ClientRequest,
    PendingChange,
    PendingCommand,
    PendingRequests,
)
from raycons.runtime.member.serving.streams import StateStreams
from raycons.runtime.member.serving.window_share import WindowShare, max_frames
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import STAMPED_FORMAT, Machine, with_stamp
from raycons.runtime.state_machines.sessions.commands import SHARED_FORMAT
from raycons.runtime.transport.contract import ClientId

TAIL_BYTES = MIB  # of the log in one answer, which bounds the work of a turn
RESUMING = "it has not caught up since it has started: see `raycons status`"

_ReadyRead = tuple[Read, float, float]  # with the age of the state, and when it was ready

_encode = msgspec.msgpack.Encoder().encode


class ClientService:
    """Handles clients' messages at one replica."""

    def __init__(
        self,
        replica: Replica,
        machine: Machine,
        state: WriteBehindState,
        requests: PendingRequests,
        streams: StateStreams,
        ports: EnginePorts,
        status: Callable[[float], dict[str, Any]],
        settings: MemberSettings,
    ) -> None:
        self._replica = replica
        self._machine = machine
        self._state = state
        self._requests = requests
        self._streams = streams
        self._ports = ports
        self._status = status
        self._settings = settings
        self._max_command_bytes = settings.max_command_bytes
        self.watches = PendingPolls(machine, ports)
        self.bounded = BoundedStalenessReads(
            replica, machine, state, ports, self.lag_s, self._answer_read, settings
        )
        # Reads have their own limits, so that they do not wait for the answers to many watches.
        self.read_pacer: AnswerPacer[_ReadyRead] = AnswerPacer(ports, self._query)
        self.command_pacer = CommandPacer(state, ports, self._admit, self._is_pending)
        self.probes = ProbeSampler()
        self.copies = PeerCopies()
        self._last_leader: ReplicaId = replica.id
        self.led_until = -NEVER  # if it was the leader before
        self.gathered: list[Arrival] = []  # the commands for `propose_gathered`
        self.window = WindowShare()
        self.stamp: Callable[[], bytes] = bytes  # see `stamps`
        self.committed = 0, 0.0  # the time of the last committed entry, and when it was committed
        self._user_code = machine.user_code()
        self._is_restarted = replica.term > 0
        self._has_resumed = False  # see `_is_resuming`
        self._clients: set[ClientId] = set()
        self._addresses: Addresses = ()
        self._told_version = replica.configuration.version  # the newest version sent to clients

    @property
    def clients(self) -> int:
        return len(self._clients)

    # --- turns ------------------------------------------------------------------------------------

    def step(self, now: float) -> None:
        """Answer the polls and reads that the applied state can answer."""
        if self.watches.in_use:
            self.watches.serve(now)
        if self.bounded.in_use:
            self.bounded.serve(now)
        requests = self._requests
        if requests.reads:
            self.serve_reads(now)
        if now >= self.read_pacer.resume_at:
            self.read_pacer.resume(now)
        if requests.reads:
            self._ports.flush()  # send the leadership check, and prepare the answers meanwhile
            self.prepare_reads(now)

    def tick(self, now: float) -> None:
        """Continue the requests that wait for a time, or for a transfer that has failed."""
        if self.bounded.in_use or now >= self.bounded.check_at:
            self.bounded.tick(now)
        replica = self._replica
        if self._requests.transfers and replica.role == "leader" and not replica.transferee:
            self._requests.transfers_ended(0)
        for client, request in self.probes.take_due(now):
            self.answer_probe(client, request)

    def next_deadline(self) -> float:
        """When a request needs a turn, if no event comes first."""
        return min(
            self.probes.due_at,
            self.read_pacer.resume_at,
            self.command_pacer.held.resume_at,
            self.bounded.check_at,
            self.bounded.next_deadline() if self.bounded.in_use else NEVER,
            self.watches.next_deadline() if self.watches.in_use else NEVER,
        )

    def needs_entries(self) -> bool:
        """Whether clients wait here for committed entries, as they do at any leader."""
        requests = self._requests
        return self._replica.role == "leader" or bool(
            requests.commands or requests.reads or self.bounded.in_use
        )

    # --- connections ------------------------------------------------------------------------------

    def connected(self, client: ClientId) -> None:
        """A client connected; tell it who the leader is."""
        self._clients.add(client)
        self._ports.respond(client, self._leader(self._replica.term, self._replica.leader))

    def disconnected(self, client: ClientId, died: bool) -> None:
        """A client's connection ended; `died`: its process certainly ended."""
        self._clients.discard(client)
        self.bounded.disconnected(client)
        self.read_pacer.forget(client)
        self.command_pacer.forget(client)
        self._streams.client_disconnected(client)
        self._machine.note_held_leases(client, b"")
        self.watches.disconnected(client, died, self._requests.forget_client(client))

    def update_addresses(self, addresses: Addresses) -> None:
        self._addresses = addresses
        self.announce_leader(self._replica.term, self._replica.leader)

    def connection_lost(self, peer: ReplicaId) -> None:
        self.copies.forget(peer)

    def leader_elected(self, term: Term, leader: ReplicaId) -> None:
        """A leader is known. Followers distrust queries, too: its clients ask them if it dies."""
        if self._user_code is not None and leader != self._last_leader:
            self._user_code.distrust_queries()
        self._last_leader = leader
        self.announce_leader(term, leader)

    def announce_leader(self, term: Term, leader: ReplicaId) -> None:
        message = self._leader(term, leader)
        for client in self._clients:
            self._ports.respond(client, message)

    def configuration_changed(self, index: Index, configuration: Configuration) -> None:
        """The configuration of entry `index` takes effect."""
        self._requests.configuration_applied(index, configuration)
        if configuration.version > self._told_version:
            self._told_version = configuration.version
            self.announce_leader(self._replica.term, self._replica.leader)

    def leader_hint(self, leader: ReplicaId) -> ReplicaId:
        """The member that a refused client should try next; 0: unknown."""
        return leader

    def leadership_lost(self, leader: ReplicaId) -> None:
        """Answer the requests that depended on an old leader, whose outcome is unknown."""
        self._requests.leadership_lost(self.leader_hint(leader))
        self.watches.leadership_lost(self.leader_hint(leader))
        self.command_pacer.leadership_lost(self.leader_hint(leader))
        self.bounded.leader_changed()

    def _leader(self, term: Term, leader: ReplicaId) -> LeaderHint:
        configuration = self._replica.configuration
        frames = max_frames(configuration)
        return LeaderHint(term, leader, self._addresses, configuration.version, max_frames=frames)

    # --- requests ---------------------------------------------------------------------------------

    def handle_peer(self, sender: ReplicaId, message: Any, now: float) -> bool:
        """Handle a message of a peer outside its protocol; False if it must not send it."""
        return False

    def handle_request(self, client: ClientId, message: Any, now: float) -> bool:
        """Handle a message of a client; False if clients must not send it."""
        kind = type(message)
        if kind is Submit:
            self._submit(client, message, now)
        elif kind is Read:
            self._read(client, message, now)
        elif kind is ChangeMembership:
            self._change_members(client, message, now)
        elif kind is GetStatus:
            self._inspect(client, message, now)
        elif kind is HeldLeases:
            if message.machine == MACHINE:
                self._machine.note_held_leases(client, message.payload)
        else:
            return False
        return True

    def lag_s(self, now: float) -> float:
        """The maximum age of the current state."""
        replica = self._replica
        if replica.role == "leader":
            return 0.0
        return max(0.0, now - max(replica.leader_heard_at, self.led_until))

    def serve_reads(self, now: float) -> None:
        """Answer the confirmed reads whose index is applied."""
        if not self._has_resumed and self._is_resuming():
            return
        for client, read, answer in self._requests.take_readable(self._state.applied[0]):
            if read.level == AWAITED:
                self.watches.add(client, read, now)
            elif read.level == COPIED:
                self._streams.begin_backup(client, read, now)
            elif read.level == LOGGED:
                tail = self._log_tail(msgspec.msgpack.decode(read.payload, type=ReadLog))
                self._ports.respond(client, StatusReply(read.request, _encode(tail)))
            elif read.level == PROBED:
                self.probes.confirmed((client, read.request), now)
                self.answer_probe(client, read.request)
            elif answer and self.read_pacer.has_room(client):
                self.read_pacer.send(client, Answer(read.request, answer), now)
            else:
                self._answer_read(client, read, 0.0, now)

    def answer_probe(self, client: ClientId, request: int) -> None:
        self._ports.respond(client, StatusReply(request, _encode(ProbeReply(0.0))))

    def _answer_read(self, client: ClientId, read: Read, lag_s: float, now: float) -> None:
        """Answer a read for which the state is recent enough, as every later state is."""
        pacer = self.read_pacer
        if pacer.waiting >= self._settings.max_pending_reads and not pacer.has_room(client):
            self._refuse_overloaded(client, read)
        else:
            pacer.submit(client, (read, lag_s, now), now)

    def _query(self, client: ClientId, ready: _ReadyRead, now: float) -> None:
        read, lag_s, since = ready
        if self.read_pacer.sheds(client, read, now - since):
            return
        self._note_time(now)
        body = self._machine.query(read.payload)
        if body or self._user_code is None:
            self.read_pacer.send(client, Answer(read.request, body, lag_s), now)
        else:
            reply = partial(self._answer_late, client, read.request, lag_s)
            self._user_code.query_later(read.payload, reply)

    def _note_time(self, now: float) -> None:
        if self._user_code is not None:
            time_us = self._replica.replicated_time_us(now)
            if self._replica.role != "leader":
                time_us = max(time_us, self.committed[0] + int((now - self.committed[1]) * 1e6))
            self._user_code.note_time(time_us)

    def _answer_late(self, client: ClientId, request: int, lag_s: float, body: bytes) -> None:
        if client in self._clients:
            self._ports.respond(client, Answer(request, body, lag_s))

    def _refuse_overloaded(self, client: ClientId, read: Read) -> None:
        leader = self._replica.leader
        text = f"its limit is {self._settings.max_pending_reads} waiting reads"
        self._requests.refuse(client, read.request, RefusalCode.OVERLOADED, leader, text)

    def prepare_reads(self, now: float) -> None:
        """Prepare the answers of reads while other members confirm them."""
        if self._has_resumed or not self._is_resuming():
            self._note_time(now)
            query = self._machine.query if self._user_code is None else self._user_code.query_early
            self._requests.prepare_reads(self._state.applied[0], query)

    def _submit(self, client: ClientId, message: Submit, now: float) -> None:
        if message.machine != MACHINE:
            self._refuse_machine(client, message)
        elif len(message.payload) > self._max_command_bytes:
            self._refuse_size(client, message)
        elif not self.takes_commands():
            self._admit(client, message, now)
        elif not self._has_resumed and (self._is_resuming() or self._is_replaying()):
            self._requests.refuse(client, message.request, RefusalCode.UNAVAILABLE, 0, RESUMING)
        else:
            self.command_pacer.submit(client, message, now)

    def _is_resuming(self) -> bool:
        """See Machine. Once the state has reached the present term, it cannot begin to resume."""
        if self._machine.is_resuming:
            return True
        replica = self._replica
        self._has_resumed = bool(replica.leader) and self._state.applied[1] >= replica.term
        return False

    def _is_replaying(self) -> bool:
        """Whether the first leader after a stop may not have applied all that expires yet."""
        replica = self._replica
        return (
            self._state.applied[0] < replica.term_start
            and self._is_restarted
            and max(replica.leader_heard_at, self.led_until) == -NEVER
            and bool(self.stamp())  # without dates, no stop counts
        )

    def takes_commands(self) -> bool:
        """Whether this member takes commands from clients, and so paces and batches them."""
        return bool(self._replica.role == "leader")

    def _admit(self, client: ClientId, message: Submit, now: float) -> None:
        self.gathered.append((client, message))

    def _is_pending(self, client: ClientId, request: int) -> bool:
        """Whether an admitted command has no answer yet."""
        gathered = ((sender, message.request) for sender, message in self.gathered)
        origin = client, request
        return origin in gathered or any(origin in origins for origins in self.in_flight())

    def in_flight(self) -> Iterator[Sequence[ClientRequest]]:
        """The requests of each proposed entry that has no answer yet, the newest first."""
        return (waiting.origins for waiting in reversed(self._requests.commands.values()))

    def count_in_flight(self) -> int:
        """The length of `in_flight`."""
        return len(self._requests.commands)

    def propose_gathered(self, now: float) -> None:
        """Propose the commands that have arrived since the last call."""
        gathered, self.gathered = self.gathered, []
        configuration = self._replica.configuration
        version = configuration.version
        entries: Iterable[Sequence[Arrival]] = zip(gathered)
        if len(gathered) > 1 and self.shares_entries(version):
            entries = in_entries(gathered)
        for arrivals in entries:
            self._propose(arrivals, version, now)
            if configuration.window and self.shares_entries(version):
                self.window.proposed(self.count_in_flight(), self._replica, now)

    def shares_entries(self, version: int) -> bool:
        """Whether several commands may share an entry of this format."""
        return version >= SHARED_FORMAT and self._max_command_bytes >= MAX_SHARED_BYTES

    def stamped(self, command: bytes) -> bytes:
        """The data of this command's entry."""
        has_stamp = self._replica.configuration.version >= STAMPED_FORMAT
        return with_stamp(command, self.stamp()) if has_stamp else command

    def _propose(self, arrivals: Sequence[Arrival], version: int, now: float) -> None:
        outcome = self._replica.propose(self.stamped(entry_data(arrivals)), MACHINE, version, now)
        if type(outcome) is EntryId:
            self._await_entry(arrivals, outcome)
        else:
            for client, message in arrivals:
                self._refuse(client, message.request, outcome)

    def _refuse_size(self, client: ClientId, message: Submit) -> None:
        """A command that is too large to be sent to a follower would block the log for good."""
        size_bytes, bound = len(message.payload), self._max_command_bytes
        text = f"the command has {size_bytes} bytes; at most {bound} are allowed: split it"
        self._requests.refuse(client, message.request, RefusalCode.INVALID, 0, text)

    def _await_entry(self, arrivals: Sequence[Arrival], entry: EntryId) -> None:
        """Let the clients wait until their entry is applied."""
        first, *others = [(client, message.request) for client, message in arrivals]
        self._requests.commands[entry.index] = PendingCommand(entry.term, *first, others)

    def _refuse(self, client: ClientId, request: int, outcome: Any, message: str = "") -> None:
        code = CODES[outcome.reason]
        if outcome.reason == "overloaded":
            bound = self._replica.settings.max_uncommitted_bytes
            message = f"its limit is {bound} uncommitted bytes"
        elif outcome.reason == "congested":
            message = "earlier operations have been waiting a long time, perhaps for a majority"
        self._requests.refuse(client, request, code, outcome.leader, message or outcome.reason)

    def _refuse_machine(self, client: ClientId, message: Submit | Read) -> None:
        text = f"there is no state machine {message.machine} in this group, only {MACHINE}"
        self._requests.refuse(
            client, message.request, RefusalCode.INVALID, self._replica.leader, text
        )

    def _read(self, client: ClientId, message: Read, now: float) -> None:
        if message.machine != MACHINE:
            self._refuse_machine(client, message)
            return
        if message.level == AWAITED:
            if self._serves_long_polls():
                # Handle the question like a linearizable read: a new leader may not have applied
                # all committed entries, and so miss recent leases and claims.
                self.watches.note_alive(message)
                self._replica.read(self._requests.add_read(client, message), now)
            else:
                leader = self.leader_hint(self._replica.leader)
                self._requests.refuse(client, message.request, RefusalCode.NOT_LEADER, leader)
            return
        if message.level == ReadLevel.STALE:
            if self._replica.incoming:
                text = "its state is being replaced by a snapshot"
                self._requests.refuse(client, message.request, RefusalCode.UNAVAILABLE, 0, text)
                return
            self._answer_read(client, message, self.lag_s(now), now)
            return
        if message.level in (LOGGED, PROBED):
            text = f"there is no read level {message.level}"
            self._requests.refuse(client, message.request, RefusalCode.INVALID, 0, text)
            return
        if message.level == BOUNDED and not self._has_resumed and self._is_resuming():
            self._requests.refuse(client, message.request, RefusalCode.UNAVAILABLE, 0, RESUMING)
            return
        if message.level == BOUNDED:
            self.bounded.handle_read(client, message, now)
            return
        if len(self._requests.reads) >= self._settings.max_pending_reads:
            self._refuse_overloaded(client, message)
            return
        self._replica.read(self._requests.add_read(client, message), now)

    def _serves_long_polls(self) -> bool:
        """Whether questions wait here: only a leader can end the lease of a dead client."""
        return bool(self._replica.role == "leader")

    def _change_members(self, client: ClientId, message: ChangeMembership, now: float) -> None:
        action = message.action
        if isinstance(action, TransferLeadership):
            self._transfer(client, message.request, action, now)
            return
        try:
            planned = plan_change(action, self._replica.configuration)
            outcome = self._replica.propose_change(planned.change, message.based_on, now)
        except membership.BadChange as error:
            refusal = Refusal(error.code, self._replica.leader)
            self._refuse(client, message.request, refusal, str(error))
            return
        if isinstance(outcome, EntryId):
            self._requests.changes.append(
                PendingChange(outcome, client, message.request, planned.value, planned.finished)
            )
        else:
            self._refuse(client, message.request, outcome)

    def _transfer(
        self, client: ClientId, request: int, action: TransferLeadership, now: float
    ) -> None:
        to, unable = action.to, self.copies.unable(now)
        if self._replica.role == "leader" and to == self._replica.id:
            if self._user_code is None or self._user_code.can_serve:
                self._ports.respond(client, MembershipChanged(request, 0, to))
                return
            unable.add(to)
        if unable and not to:
            to = min({*self.copies.able(now)} & {*self._replica.configuration.voters}, default=0)
        if to in unable or (unable and not to):  # the client keeps trying
            text = f"member {to or min(unable)} is not ready to serve the object"
            self._requests.refuse(client, request, RefusalCode.UNAVAILABLE, 0, text)
            return
        refusal = self._replica.transfer(to, now)
        if refusal is None:
            self._requests.transfers.append((client, request))
        else:
            self._refuse(client, request, refusal)

    def _inspect(self, client: ClientId, message: GetStatus, now: float) -> None:
        if message.copy:
            if not self._streams.backups.continue_backup(client, message, now):
                tables = WITH_HISTORY if message.history else b""
                read = Read(message.request, MACHINE, COPIED, tables, revision=message.copy)
                if message.local:
                    self._streams.begin_backup(client, read, now)
                else:
                    self._replica.read(self._requests.add_read(client, read), now)
        elif type(message.archive) is ReadLog:
            read = Read(message.request, MACHINE, LOGGED, _encode(message.archive))
            self._replica.read(self._requests.add_read(client, read), now)
        elif type(message.verify) is DigestAt:
            progress = self._streams.announce_digest(client, message.verify.index)
            self._ports.respond(client, StatusReply(message.request, _encode(progress)))
        elif message.digest:
            self._streams.request_digest(client, message.request)
        else:
            self._ports.respond(client, StatusReply(message.request, _encode(self._status(now))))

    def _log_tail(self, asked: ReadLog) -> LogTail:
        """The entries that follow `asked.after`, as far as they are applied, and so committed."""
        log, applied, after = self._replica.log, self._state.applied[0], asked.after
        compacted = log.base.index
        if not asked.max_bytes:
            return LogTail(applied, log.last_index, compacted)
        previous, entries = None, []
        if compacted < after <= applied:
            [entry] = log.slice(after, after, 1)
            previous = entry.term, entry.time_us
        if compacted <= after < applied:
            entries = log.slice(after + 1, applied, min(asked.max_bytes, TAIL_BYTES))
        store_bytes = self._state.stored_bytes()
        return LogTail(applied, log.last_index, compacted, previous, (*entries,), store_bytes)
