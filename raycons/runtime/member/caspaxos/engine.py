"""The engine of a member of a CASPaxos cluster, which has neither a log nor a leader.

Like `raycons.runtime.member.engine` it is pure, and runs in the same shell and the same simulator.
Every member is a proposer for its clients, and every voter is an acceptor. At the end of each turn
of the event loop, all messages to one member leave in one bundle, and all changed registers are
written in one batch. So one bundle and one sync cover many keys.

    receive, client, tick, ...          proposer, collector, changes     --Send--> bundles, or self
        |                                   acceptor                     --answers-->
    end_of_turn --> bundles leave --> one batch is written, and a sync requested
    durable     --> the answers that waited for the sync leave

An acceptor's answer waits until the state that it reports is on disk, unless it is a refusal.
Messages of a member to itself take the same path, without the network.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from random import Random
from typing import Any, NamedTuple, get_args

import msgspec

from raycons.config import RegisterSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Send
from raycons.consensus.paxos.caspaxos.acceptor import Acceptor
from raycons.consensus.paxos.caspaxos.collection import Collector
from raycons.consensus.paxos.caspaxos.messages import (
    Accept,
    Accepted,
    Bundle,
    Elsewhere,
    Epoch,
    Forbidden,
    Inform,
    Informed,
    Inherited,
    Listed,
    Listing,
    Message,
    Outgrow,
    Outgrown,
    Prepare,
    Promise,
    Query,
    Stamp,
    ToAcceptor,
    Told,
    ToProposer,
)
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.caspaxos.rounds import ProposerState
from raycons.consensus.paxos.caspaxos.transition import Change, Decided, Deleted, GaveUp
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.caspaxos.backlog import Backlog
from raycons.runtime.member.caspaxos.bundles import pack_bundles
from raycons.runtime.member.caspaxos.configurations import ConfigurationManager, quorums_of
from raycons.runtime.member.caspaxos.listing import list_registers
from raycons.runtime.member.caspaxos.probes import SyncTimer
from raycons.runtime.member.caspaxos.reconfiguring import (
    CONFIGURATION_KEY,
    Reconfigure,
    reconfigure,
)
from raycons.runtime.member.caspaxos.register_storage import KnownConfiguration, RegisterStorage
from raycons.runtime.member.caspaxos.service import RegisterService
from raycons.runtime.member.caspaxos.tombstones import Tombstones
from raycons.runtime.member.contract import Addresses, WithoutLog
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    ChangeMembership,
    GetStatus,
    Read,
    RefusalCode,
    Refused,
    StatusReply,
    Submit,
)
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.register import REMEDY, Quiesce, RegisterMachine, Request
from raycons.runtime.store.contract import Store
from raycons.runtime.store.incarnations import incarnation
from raycons.runtime.transport.contract import ClientId

COLLECT = Quiesce("collect")
# Messages that must wait for the disk. They include configurations: if a member sent one, forgot it
# in a crash, and used the previous one again, it could agree to an erasure that the others do not
# expect.
HELD = (Accepted, Promise, Told, Forbidden, Inform, Informed, Listed, Inherited)
_TO_ACCEPTOR = frozenset(get_args(ToAcceptor))
_TO_PROPOSER = frozenset(get_args(ToProposer))

_encode = msgspec.msgpack.Encoder().encode


class RegisterTransition:
    """The `Transition` of all registers: the configuration's, and those of keys."""

    def __init__(self, registry: RegisterMachine) -> None:
        self._registry = registry

    def change(self, value: bytes, erased: Stamp, round: int, requests: Sequence[Any]) -> Change:
        if type(requests[0]) is Reconfigure:
            return reconfigure(value, requests)
        update = self._registry.change(value, erased, round, requests)
        return Change(update.value, update.deleted, update.outcomes)

    def look(self, value: bytes, requests: Sequence[Any]) -> Sequence[Any]:
        return self._registry.look(value, requests)


class AgeRaised(NamedTuple):
    """This member to itself: the proposer's higher age, which `order` requests, is on disk."""

    collector: ReplicaId
    order: Outgrow
    state: ProposerState


class RegisterEngine(WithoutLog):
    """One member of one CASPaxos group; a `GroupEngine`."""

    def __init__(
        self,
        *,
        group: int,
        store: Store,
        ports: EnginePorts,
        key_value: KeyValueSettings,
        registers: RegisterSettings,
        random: Random,
        now: float,
    ) -> None:
        """Open the member's records in `store`, which `bootstrap` created.

        Raises StoreCorrupt if they are inconsistent.
        """
        self.group = group
        self._store = store
        self._ports = ports
        self._storage = RegisterStorage(store, group)
        self.identity = self._storage.identity
        self.id = self.identity.id
        known = self._storage.known
        registry = RegisterMachine(key_value, registers)
        registry.highest = self._storage.acceptor.erased
        self.acceptor = Acceptor(self._storage, self._storage.acceptor, known.epoch)
        self._backlog = Backlog(self._storage, registers.give_up_s)
        self.proposer = Proposer(
            self.id,
            random.getrandbits(48),
            RegisterTransition(registry),
            random,
            registers,
            self._storage.proposer,
            known.epoch,
            quorums_of(known.configuration, self.id),
            self._backlog.size_of,
        )
        self.collector = Collector(self.proposer, COLLECT, random.getrandbits(40))
        self._service = RegisterService(
            self.id,
            self.proposer,
            registry,
            ports,
            incarnation(store),
            key_value.max_queries_bytes,
            self._backlog.size_of,
        )
        self.config_manager = ConfigurationManager(
            self._storage, self.proposer, ports, random, self._adopted
        )
        self.config_manager.opened(now)
        self._service.serves = self.id in known.configuration.ids
        self._tombstones = Tombstones(
            self._storage, self.collector, registers.collect_after_s, random, now
        )

        self._number = 0  # the number of the last write
        self._durable = 0
        self._syncs = SyncTimer(registers.give_up_s)
        self._answers: list[tuple[ReplicaId, Message | AgeRaised]] = []  # wait for the next write
        self._held: deque[tuple[int, list[tuple[ReplicaId, Message | AgeRaised]]]] = deque()
        self._behind: set[ReplicaId] = set()  # members that ignored a request of a newer epoch
        self._out: dict[ReplicaId, list[Message]] = defaultdict(list)
        self._own: deque[Message | AgeRaised] = deque()  # messages to this member itself
        self.messages_ignored = 0  # known messages that this sender should not send

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: ReplicaId, message: Any, now: float) -> bool:
        if type(message) is not Bundle:
            self.messages_ignored += 1
        else:
            for one in message.messages:
                self._handle(sender, one, now)
        return True

    def client_connected(self, client: ClientId) -> None:
        self._service.connected(client)

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        self._service.disconnected(client)

    def handle_client(self, client: ClientId, message: Any, now: float) -> bool:
        match message:
            case Submit():
                self._service.submit(client, message, now)
            case Read():
                self._service.read(client, message, now)
            case ChangeMembership():
                self.config_manager.change_members(client, message, now)
            case GetStatus(probe=True):
                self._probe(client, message)
            case GetStatus():
                self._inspect(client, message, now)
            case _:
                self.messages_ignored += 1
        return True

    def _probe(self, client: ClientId, message: GetStatus) -> None:
        if self.proposer.quorums is not None:
            number = self._service.probes.begin(client, message)
            for acceptor in sorted(self.proposer.quorums.acceptors):
                self._send(acceptor, Query(CONFIGURATION_KEY, number, self.proposer.epoch))

    def _probe_answered(self, sender: ReplicaId, answer: Told, now: float) -> None:
        quorums = self.proposer.quorums
        if quorums is not None:
            if reply := self._service.probes.answered(sender, answer, quorums, now):
                self._ports.respond(*reply)

    def _inspect(self, client: ClientId, message: GetStatus, now: float) -> None:
        if message.digest:
            text = f"a digest of the whole state is not possible in this cluster: {REMEDY}"
            self._ports.respond(client, Refused(message.request, RefusalCode.INVALID, 0, text))
            return
        status = self.status(now)
        if message.behind is not None:
            self._write()  # because the store lists the keys
            status["registers"] = list_registers(self._storage, message.behind)
        self._ports.respond(client, StatusReply(message.request, _encode(status)))

    def update_addresses(self, addresses: Addresses) -> None:
        self._service.update_addresses(addresses)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """See GroupEngine: requests to the peer are repeated after their timeout."""
        self._service.peer_lost(peer)

    def durable(self, number: int, now: float) -> bool:
        self._durable = max(self._durable, number)
        self._syncs.durable(number, now)
        held = self._held
        while held and held[0][0] <= self._durable:
            for to, message in held.popleft()[1]:
                self._send(to, message)
        if self._backlog.last_write <= self._durable:
            return True  # the deadline has changed
        return bool(self._own or self._out or self.proposer.pending)

    def tick(self, now: float) -> None:
        self.proposer.sync_s = max(self._syncs.last_s, self._service.probes.sync_s(now))
        self.proposer.tick(now)
        self.collector.tick(now)
        self.config_manager.tick(now)
        if self._backlog.last_write <= self._durable:
            for sender, request in self._backlog.next_batch(now):
                self._accept(sender, request, now)
        if now >= self._service.read_pacer.resume_at:
            self._service.read_pacer.resume(now)
        if now >= self._tombstones.due:
            self._write()  # because the store lists the keys
            self._tombstones.collect(self.configuration, now)

    def next_deadline(self) -> float:
        if self._backlog.last_write <= self._durable:
            return 0.0
        return min(
            self._service.read_pacer.resume_at,
            self.proposer.next_deadline(),
            self.collector.next_deadline(),
            self.config_manager.next_deadline(),
            self._tombstones.due,
        )

    @property
    def is_leader(self) -> bool:
        """See GroupEngine: there are no heartbeats."""
        return True

    def end_of_turn(self, now: float) -> None:
        self._drain(now)
        self._flush()  # messages leave before the write
        written = self._number
        self._write()
        if self._number > written:
            self._syncs.requested(self._number, now)
        self._backlog.written(self._number)
        answers, self._answers = self._answers, []
        if self._number <= self._durable:
            for to, message in answers:
                self._send(to, message)
        elif answers:
            self._held.append((self._number, answers))
        if self._own:
            self.end_of_turn(now)  # an answer to this member itself did not wait for the disk
        self._flush()

    def _write(self) -> None:
        if self._storage.write():
            self._number += 1
            self._ports.sync(self._number)

    def _drain(self, now: float) -> None:
        """Process effects and own messages until there are none left."""
        while True:
            while self._own:
                self._handle(self.id, self._own.popleft(), now)
            for effect in self.proposer.drain(now):
                if type(effect) is Send:
                    self._send(effect.to, effect.message)
                elif type(effect) is Decided:
                    self._decided(effect, now)
                elif type(effect) is GaveUp:
                    self._gave_up(effect, now)
                elif type(effect) is Deleted:
                    self._tombstones.add(effect.key, now)
            for send in (*self.collector.drain(), *self.config_manager.drain()):
                self._answer(send.to, send.message)
            if self._own:
                self._flush()  # the other acceptors work while this one does
                continue
            self._tombstones.note_end(now)
            if not self.proposer.pending:
                return

    # --- messages ---------------------------------------------------------------------------------

    def _send(self, to: ReplicaId, message: Message | AgeRaised) -> None:
        if to == self.id:
            self._own.append(message)
        elif not isinstance(message, AgeRaised):
            self._out[to].append(message)

    def _flush(self) -> None:
        if not self._out:
            return
        out, self._out = self._out, defaultdict(list)
        for to, messages in out.items():
            for bundle in pack_bundles(messages):
                self._ports.send(to, bundle)
        self._ports.flush()

    def _answer(self, to: ReplicaId, message: Message | None) -> None:
        if message is None:
            return
        if isinstance(message, HELD):
            self._answers.append((to, message))
        else:
            self._send(to, message)

    def _handle(self, sender: ReplicaId, message: Any, now: float) -> None:
        # Each write causes six of these messages, and `match` is slower than a look-up.
        if type(message) in _TO_PROPOSER:
            if type(message) is Told and message.number < 0:
                self._probe_answered(sender, message, now)
            else:
                self.proposer.receive(sender, message, now)
            return
        if type(message) in _TO_ACCEPTOR:
            has_room = self._storage.traffic_bytes < self._backlog.full_at_bytes
            if has_room or not self._backlog.defers(sender, message, now):
                self._accept(sender, message, now)
            return
        match message:
            case Outgrow(_, _, _, epoch) if epoch != self.config_manager.epoch:
                # A member that is no acceptor learns of epochs only here.
                self._handle_other_epoch(sender, epoch)
            case Outgrow(_, _, round):
                older = self._storage.proposer.older(round)
                self._storage.save_proposer(older)
                self._answers.append((self.id, AgeRaised(sender, message, older)))
            case AgeRaised(collector, order, state):
                if order.epoch == self.config_manager.epoch:
                    self.proposer.outgrow(order.keys, state)
                    self._send(collector, Outgrown(order.number, state.age))
            case Outgrown():
                self.collector.outgrown(sender, message, now)
            case Forbidden():
                self.collector.forbidden(sender, message)
            case Elsewhere(epoch):
                if epoch < self.config_manager.epoch:
                    self.config_manager.send_configuration(sender)
                    self._behind.add(sender)
            case Inform(epoch, configuration, round):
                if epoch >= self.config_manager.epoch:
                    self._advance_round(round)
                    self.config_manager.adopt(KnownConfiguration(epoch, configuration), now)
                    self._answer(sender, Informed(epoch))
            case Informed(epoch):
                self.config_manager.handle_epoch_ack(sender, message)
                if sender in self._behind and epoch == self.config_manager.epoch:
                    self._behind.remove(sender)
                    self.proposer.ask_again(sender)
            case Listed():
                self.config_manager.handle_page(sender, message, now)
            case Inherited():
                self.config_manager.handle_stamp_ack(sender, message, now)

    def _accept(self, sender: ReplicaId, message: Any, now: float) -> None:
        """Pass a request to the acceptor."""
        kind = type(message)
        if kind is Listing:
            self._write()  # because the store lists the keys
            self.config_manager.note_listing(sender, message, now)
        elif (kind is Accept or kind is Prepare) and sender != self.id:
            # Let the proposer use a higher round than any that the acceptor has seen.
            self.proposer.notice(message, now)
        answer = self.acceptor.receive(message)
        if type(answer) is Accepted or (type(answer) is Told and answer.number >= 0):
            self._answers.append((sender, answer))  # a shortcut for the most frequent answers
            return
        if self.acceptor.state is not self._storage.acceptor:
            self._storage.save_acceptor(self.acceptor.state)
        if type(answer) is Elsewhere:
            self._handle_other_epoch(sender, message.epoch)
        elif kind is Query and message.number < 0:  # a probe: the answer reports no state
            self._send(sender, self._syncs.answer(message, now))
        else:
            self._answer(sender, answer)

    def _handle_other_epoch(self, sender: ReplicaId, epoch: Epoch) -> None:
        """Have the member in the older epoch get the configuration of the newer one."""
        if epoch < self.config_manager.epoch:
            self.config_manager.send_configuration(sender)
        self._send(sender, Elsewhere(self.config_manager.epoch))

    # --- chosen values ----------------------------------------------------------------------------

    def _decided(self, effect: Decided, now: float) -> None:
        request = effect.request
        if isinstance(request, Request):
            self._service.decided(effect, now)
        elif request == COLLECT:
            self.collector.settled(effect.key, effect.ballot, effect.outcome, now)
        else:
            self.config_manager.decided(effect, now)

    def _gave_up(self, effect: GaveUp, now: float) -> None:
        if isinstance(effect.request, Request):
            self._service.gave_up(effect, now)
        elif effect.request == COLLECT:
            self.collector.unsettled(effect.key, now)
        else:
            self.config_manager.gave_up(effect)

    # --- configurations ---------------------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """See GroupEngine: the newest one known to be chosen."""
        return self.config_manager.configuration

    @property
    def needed_peers(self) -> set[ReplicaId]:
        """See GroupEngine: the news for a removed member waits for the disk."""
        return {to for _, answers in self._held for to, _ in answers}

    def _advance_round(self, round: int) -> None:
        self.proposer.rise_above(round)
        known = self._storage.proposer
        if known.above(round) is not known:
            self._storage.save_proposer(known.above(round))

    def _adopted(self, known: KnownConfiguration) -> None:
        self.acceptor.epoch = known.epoch
        self.proposer.configure(known.epoch, quorums_of(known.configuration, self.id))
        serves = self.id in known.configuration.ids
        if serves != self._service.serves:
            self._service.serves = serves
            self._service.announce()

    # --- status -----------------------------------------------------------------------------------

    def status(self, now: float) -> dict[str, Any]:
        configuration = self.configuration
        voter = self.id in configuration.electors
        return {
            "id": self.id,
            "protocol": "caspaxos",
            "role": "acceptor" if voter else "proposer",
            "epoch": self.config_manager.epoch,
            "configuration_index": self.config_manager.epoch,
            # Without a leader and a log, these fields are constant; only configurations have an
            # index.
            "term": 0,
            "ballot": "",
            "leader": 0,
            "log_first": 1,
            "log_last": 0,
            "commit": self.config_manager.epoch,
            "applied": self.config_manager.epoch,
            "followers": {},
            "configuration": msgspec.to_builtins(configuration),
            "joint": configuration.joint,
            "age": self.proposer.state.age,
            "waiting": self.proposer.waiting,
            "refusals": self.proposer.refusals,
            "short_rounds": self.proposer.short_rounds,
            "quick_reads": self.proposer.quick_reads,
            "tombstones": len(self._tombstones),
            "collected": self.collector.collected,
            "collections_given_up": self.collector.given_up,
            "clients": self._service.clients,
            "store_bytes": self._store.size_bytes(),
            "messages_ignored": self.messages_ignored,
        }
