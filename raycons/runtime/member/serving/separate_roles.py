"""Client requests in MultiPaxos clusters with separate roles.

    client --Submit--> replica --Submit--> leader   assigns a slot   --IndexAssigned--> replica
    client <--Answer-- replica                      once it has applied that slot

Clients connect to any replica. The replica forwards commands to the leader, as a client of it, but
answers them itself, so the leader handles neither clients nor answers. ("Paxos Made Moderately
Complex" also lets replicas propose for clients.) When the leader changes, forwarded commands may
still take effect. Clients then retry, and their sessions prevent a second execution.

A replica is also a batcher (Whittaker and others, "Scaling Replicated State Machines with
Compartmentalization"): it forwards the small commands of several clients as one (`gathering`,
`linger`). The leader assigns a slot to it without decoding it.
"""

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple, cast

from msgspec.structs import replace

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import NEVER, EntryId, Term
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    PROBED,
    ChangeMembership,
    GetStatus,
    IndexAssigned,
    LeaderHint,
    MembershipChanged,
    Read,
    RefusalCode,
    Refused,
    Submit,
    TransferLeadership,
)
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.member.serving.gathering import Arrival, entry_data
from raycons.runtime.member.serving.probes import MANY_CLIENTS
from raycons.runtime.member.serving.requests import ClientRequest, PendingCommand, RecentAnswers
from raycons.runtime.member.serving.service import ClientService
from raycons.runtime.member.serving.window_share import max_frames
from raycons.runtime.transport.contract import ClientId

NO_MEMBER: ClientId = 0  # in place of a client, for commands that the state machine itself has due
COMMAND_S = 5.0  # how long to wait for the leader to assign a slot to a command
CHANGE_S = 60.0  # how long to wait for the leader's answer to a change of the members


class ForwardedRequest(NamedTuple):
    """A request that this replica forwarded to the leader."""

    origins: Sequence[ClientRequest]  # several for a shared entry
    until: float
    transfer: bool  # a transfer of leadership, which is done when there is another leader
    revocation: bytes  # the command, if it ends the lease of a dead client


class ReplicaService(ClientService):
    """Handles clients' messages at a replica, which has the state but cannot be the leader."""

    def __init__(self, *arguments: Any, random: Random) -> None:
        super().__init__(*arguments)
        self._forwarded: dict[int, ForwardedRequest] = {}
        self.watches.sees_all_questions = False
        self._recent = self._requests.recent_answers = RecentAnswers()
        # Random, so that after a restart no late answer matches a new request.
        self._next_request = random.getrandbits(48)
        self._due_request = 0  # the last forwarded command that the state machine had due
        self.due_placed: Index = 0  # the index of that command in the log
        if self._user_code is not None:  # all replicas run queries, so one could kill all at once
            self._user_code.distrust_queries()

    def leader_hint(self, leader: ReplicaId) -> ReplicaId:
        """See ClientService: the leader accepts no clients."""
        return 0

    def _leader(self, term: Term, leader: ReplicaId) -> LeaderHint:
        configuration = self._replica.configuration
        servers = configuration.playing(Duty.REPLICA)
        addresses = tuple(each for each in self._addresses if each[0] in servers)
        server = self._replica.id if self._replica.id in servers else 0
        frames = max_frames(configuration)
        return LeaderHint(0, server, addresses, configuration.version, max_frames=frames)

    def connection_lost(self, peer: ReplicaId) -> None:
        """See ClientService: the clients of a replica move without an election."""
        super().connection_lost(peer)
        if self._user_code and peer in self._replica.configuration.playing(Duty.REPLICA):
            self._user_code.distrust_queries()

    def leader_elected(self, term: Term, leader: ReplicaId) -> None:
        """See ClientService: a leader runs no queries."""
        self.announce_leader(term, leader)

    def handle_request(self, client: ClientId, message: Any, now: float) -> bool:
        """See ClientService: a replica that cannot serve names one that can."""
        if (other := self.copies.substitute) and type(message) in (Submit, Read):
            text = "it is not ready to serve the object"
            self._requests.refuse(client, message.request, RefusalCode.NOT_LEADER, other, text)
            return True
        return super().handle_request(client, message, now)

    def _serves_long_polls(self) -> bool:
        """See ClientService: the leader accepts no clients."""
        return True

    def _inspect(self, client: ClientId, message: GetStatus, now: float) -> None:
        """See ClientService. A probe takes the path of a read, through the leader and a quorum."""
        if not message.probe:
            super()._inspect(client, message, now)
        elif self.clients < MANY_CLIENTS or not self.probes.delays((client, message.request), now):
            read = Read(message.request, MACHINE, PROBED, b"")
            self._replica.read(self._requests.add_read(client, read), now)

    # --- forwarding -------------------------------------------------------------------------------

    def takes_commands(self) -> bool:
        """See ClientService: a replica needs a leader to forward them to."""
        return bool(self._replica.leader)

    def _propose(self, arrivals: Sequence[Arrival], version: int, now: float) -> None:
        origins = [(client, message.request) for client, message in arrivals]
        self._forward(origins, Submit(0, MACHINE, entry_data(arrivals)), now, COMMAND_S)

    def in_flight(self) -> Iterator[Sequence[ClientRequest]]:
        """See ClientService: this includes the entries that have no index yet."""
        for forwarded in reversed(self._forwarded.values()):
            yield forwarded.origins
        yield from super().in_flight()

    def count_in_flight(self) -> int:
        return len(self._forwarded) + super().count_in_flight()

    def _change_members(self, client: ClientId, message: ChangeMembership, now: float) -> None:
        self._forward([(client, message.request)], message, now, CHANGE_S)

    def submit_due(self, data: bytes, now: float) -> None:
        """Forward the command that the state machine has due, unless one is in progress."""
        # `_expire_forwarded` would keep it for as long as an older change of the members may take.
        before = self._forwarded.get(self._due_request)
        if self._replica.leader and (before is None or before.until <= now):
            self._forward([(NO_MEMBER, 0)], Submit(0, MACHINE, data), now, COMMAND_S)
            self._due_request = self._next_request

    def submit_revocation(self, data: bytes, now: float) -> None:
        """Forward the command that ends the lease of a dead client."""
        if self._replica.leader:
            self._forward([(NO_MEMBER, 0)], Submit(0, MACHINE, data), now, COMMAND_S, data)

    def _forward(
        self,
        origins: Sequence[ClientRequest],
        message: Submit | ChangeMembership,
        now: float,
        patience_s: float,
        revocation: bytes = b"",
    ) -> None:
        self._expire_forwarded(now)
        if not self._replica.leader:
            self._refuse_all(origins, RefusalCode.UNAVAILABLE, "no leader is known")
            return
        self._next_request += 1
        transfer = type(message) is ChangeMembership and type(message.action) is TransferLeadership
        forwarded = ForwardedRequest(origins, now + patience_s, transfer, revocation)
        self._forwarded[self._next_request] = forwarded
        self._ports.send(self._replica.leader, replace(message, request=self._next_request))

    def _expire_forwarded(self, now: float) -> None:
        """Remove old requests, which were lost; their clients have retried since."""
        while self._forwarded:
            number, oldest = next(iter(self._forwarded.items()))
            if oldest.until > now:
                return
            del self._forwarded[number]

    def handle_peer(self, sender: ReplicaId, message: Any, now: float) -> bool:
        """Handle the leader's answer to a forwarded request; False if it is another message."""
        if type(message) not in (IndexAssigned, Refused, MembershipChanged):
            return False
        forwarded = self._forwarded.pop(message.request, None)
        if forwarded is None:
            return True
        (client, request), *others = forwarded.origins
        if forwarded.revocation:
            if type(message) is Refused:
                self.watches.revocation_refused(forwarded.revocation, now)
            return True
        if client == NO_MEMBER:
            if type(message) is IndexAssigned:
                self.due_placed = message.index
            return True
        if type(message) is MembershipChanged:
            self._ports.respond(client, replace(message, request=request))
        elif type(message) is Refused:
            self._refuse_all(forwarded.origins, message.code, message.message)
        else:
            self._index_assigned(
                message.index, PendingCommand(message.term, client, request, others)
            )
        return True

    def _index_assigned(self, index: Index, waiting: PendingCommand) -> None:
        answer = self._recent.get(EntryId(index, waiting.term))
        if answer is None and index <= self._state.applied[0]:
            # The clients retry, and get their results from the session table.
            self._refuse_all(waiting.origins, RefusalCode.LEADERSHIP_LOST)
            return
        self._requests.commands[index] = waiting
        if answer is not None:
            self._requests.answer_command(index, waiting.term, answer)

    def leadership_lost(self, leader: ReplicaId) -> None:
        """See ClientService: this includes the requests forwarded to the old leader."""
        super().leadership_lost(leader)
        self.due_placed = 0  # the next leader may not know that command, and leave its slot empty
        # Reads wait for an index of the old leader, which may never be reached.
        self._requests.fail_confirmed_reads("the leader changed")
        before, self._forwarded = self._forwarded, {}
        for number, forwarded in before.items():
            client, request = forwarded.origins[0]
            if forwarded.transfer and not leader:
                self._forwarded[number] = forwarded
            elif forwarded.transfer:
                self._ports.respond(client, MembershipChanged(request, 0, leader))
            elif client != NO_MEMBER:
                self._refuse_all(forwarded.origins, RefusalCode.LEADERSHIP_LOST)

    def _refuse_all(self, origins: Sequence[ClientRequest], code: int, text: str = "") -> None:
        for client, request in origins:
            self._requests.refuse(client, request, code, 0, text)


class Redirector:
    """Redirects clients to the replicas, each time to another one, because one may not answer."""

    def __init__(self, ports: EnginePorts) -> None:
        self._ports = ports
        self._turn = 0

    def refuse(self, client: ClientId, request: int, configuration: Configuration) -> None:
        """Refuse a request, with the id of a replica."""
        self._turn += 1
        servers = sorted(configuration.playing(Duty.REPLICA))
        hint = servers[self._turn % len(servers)] if servers else 0
        text = "this member serves no clients: its cluster has separate roles"
        self._ports.respond(client, Refused(request, RefusalCode.NOT_LEADER, hint, text))


class ProposerService(ClientService):
    """Handles forwarded requests at a proposer, and redirects clients to the replicas."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._redirector = Redirector(self._ports)
        self.bounded.check_at = NEVER  # it has no state to read

    def _leader(self, term: Term, leader: ReplicaId) -> LeaderHint:
        return LeaderHint(0, 0, ())

    def handle_request(self, client: ClientId, message: Any, now: float) -> bool:
        """See ClientService: requests of clients are refused, because a proposer has no state."""
        if client < 0 or type(message) is GetStatus or not hasattr(message, "request"):
            return super().handle_request(client, message, now)
        self._redirector.refuse(client, message.request, self._replica.configuration)
        return True

    def handle_peer(self, sender: ReplicaId, message: Any, now: float) -> bool:
        if type(message) not in (Submit, ChangeMembership):
            return False
        proposer = cast(MultiPaxosReplica, self._replica)
        proposer.routing.note_serving(sender, now + proposer.settings.heartbeat_interval_s)
        return self.handle_request(-sender, message, now)

    def takes_commands(self) -> bool:
        """See ClientService: the replicas do."""
        return False

    def shares_entries(self, version: int) -> bool:
        """See ClientService: the replicas do, and each expects an entry of its own."""
        return False

    def _await_entry(self, arrivals: Sequence[Arrival], entry: EntryId) -> None:
        [(client, message)] = arrivals
        self._ports.respond(client, IndexAssigned(message.request, entry.index, entry.term))


class PeersAsClients:
    """Ports that send answers to replicas, which count as clients with their negated ids."""

    def __init__(self, ports: EnginePorts) -> None:
        self._ports = ports
        self.send, self.flush, self.flush_and_yield = ports.send, ports.flush, ports.flush_and_yield
        self.sync, self.event, self.is_connected = ports.sync, ports.event, ports.is_connected
        self.buffered_bytes = ports.buffered_bytes

    def respond(self, client: ClientId, message: Any) -> None:
        if client < 0:
            self._ports.send(-client, message)
        else:
            self._ports.respond(client, message)
