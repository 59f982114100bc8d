"""One seed of a group with a log: its members, clients, faults and invariants.

Besides the checks that all protocols share (`phases`), all members must end with equal states.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any
from zlib import crc32

import msgspec

from raycons.consensus.configuration import Configuration, Duty, decode_configuration
from raycons.consensus.contract import EntryKind
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.buggify import Buggifier
from raycons.lab.simulation.environment.network import EndpointId
from raycons.lab.simulation.processes.clients import KvClient, WorkloadClient
from raycons.lab.simulation.processes.key_expiry import KeyExpiryChecker
from raycons.lab.simulation.processes.read_levels import RevisionTimeline, SessionExpectations
from raycons.lab.simulation.scenario import Scenario, draw_seed
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.protocol import GetStatus, StatusReply
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.selftest.simulation.checks.history import (
    KEY_VALUE,
    SESSIONS,
    HistoryChecker,
    observe_commands,
)
from raycons.selftest.simulation.checks.multipaxos_invariants import MultiPaxosInvariants
from raycons.selftest.simulation.checks.oracle import Oracle
from raycons.selftest.simulation.checks.raft_invariants import RaftInvariants
from raycons.selftest.simulation.checks.replica_states import RecordingState, StateChecker
from raycons.selftest.simulation.coordination.client_pool import LockClientPool
from raycons.selftest.simulation.coordination.lock_clients import GRACE_S
from raycons.selftest.simulation.group import GroupMember
from raycons.selftest.simulation.members import VirtualMember, VirtualProxy
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.nemesis.log_reconfiguration import (
    LogReconfigurer,
    RoleReconfigurer,
)
from raycons.selftest.simulation.phases import RECOVERY_S, GroupRun, prefixed

# A missing entry may need a message, a sync and an answer of its own, if the settings say so.
ENTRY_S = 0.03
RESETS = 4  # how often to interrupt the connections of clients that hold a claim


class LogRun(GroupRun[VirtualMember | VirtualProxy]):
    """Everything in one seed. `scenario`, if given, replaces the one that the seed draws."""

    def __init__(self, seed: int, scenario: Scenario | None = None, protocol: str = "raft") -> None:
        scenario = scenario or draw_seed(seed, protocol)
        super().__init__(seed, scenario)
        is_paxos = scenario.protocol == "multipaxos"
        self.invariants = MultiPaxosInvariants() if is_paxos else RaftInvariants()
        self.states = StateChecker()
        self._sharing: LockClientPool | None = None  # most seeds have no clients with locks
        if scenario.sharing is None:
            oracle = Oracle(scenario.key_value.max_value_bytes)
            self.history = HistoryChecker(self.invariants, oracle)
        else:
            self._sharing = LockClientPool(self.group, scenario.sharing, self.invariants)
            self.history = self._sharing.history
        self.provocations = Buggifier(self.world.random("provocation"), scenario.bends)
        self._timeline = RevisionTimeline()
        self._key_expiry = KeyExpiryChecker(self.world, scenario.drift, self._jumped_s)
        self.history.oracle.on_expired = self._key_expiry.on_expired
        self._create_founders(
            version=scenario.version, lease_s=scenario.lease_s, window=scenario.window
        )
        self.callers = [
            *(self._create_client(-number) for number in range(1, scenario.clients + 1)),
            *(self._sharing.create_clients() if self._sharing else ()),
        ]
        looks_after = RoleReconfigurer if scenario.roles else LogReconfigurer
        self.operator = looks_after(self.group, self._build_joiner)
        self.nemesis = Nemesis(self.group, self.callers, self.operator, self._make_impostor)

    # --- building ---------------------------------------------------------------------------------

    def _create_client(self, id: EndpointId) -> WorkloadClient:
        return KvClient(
            id,
            *self.group.for_clients,
            self.history,
            lambda operation: self.history.floor,
            self._expectations if self.scenario.levels is not None else None,
            self._key_expiry if self.scenario.key_ttl_s else None,
        )

    def _build(self, id: ReplicaId, duty: Duty) -> VirtualMember | VirtualProxy:
        if duty == Duty.PROXY:
            return VirtualProxy(id, self.group, duty=duty)
        machine = partial(self._make_machine, id)
        return VirtualMember(id, self.group, machine, duty, self.invariants, self.provocations)

    def _make_impostor(self, id: ReplicaId, address: EndpointId) -> GroupMember:
        return GroupMember(id, self.group, self._make_unwatched_machine, address=address)

    def _make_unwatched_machine(self, state: State) -> SessionTable:
        return SessionTable(KeyValueMachine(state, self.scenario.key_value), state)

    def _make_machine(self, id: ReplicaId, state: State) -> Machine:
        assert isinstance(state, WriteBehindState)
        watched = RecordingState(state, f"replica {id}", self.states)
        key_value = KeyValueMachine(watched, self.scenario.key_value)
        sessions = SessionTable(key_value, watched)
        check, sharing = self.history.on_command, self._sharing
        check_keys = partial(sharing.on_command, key_value) if sharing else check
        observe_commands(key_value, KEY_VALUE, check_keys)
        observe_commands(sessions, SESSIONS, check)
        watched.watch(sessions)
        return sessions

    def _jumped_s(self) -> float:
        return sum(member.clock.jumped_s for member in self.members.values())

    def _expectations(self) -> SessionExpectations:
        slowest = 1 - self.scenario.drift
        committed = partial(getattr, self.history.oracle, "revision")
        return SessionExpectations(self._timeline, committed, slowest, self.events)

    # --- running ----------------------------------------------------------------------------------

    def _recover_quorum(self) -> None:
        self.provocations.active = False
        super()._recover_quorum()

    def _configurations(self) -> list[Configuration]:
        """The newest committed configuration, and all later ones in any log or on their way."""
        return [
            self.invariants.committed_configuration,
            *self._waiting_configurations(),
            *(
                configuration
                for id, member in self.members.items()
                if not member.destroyed
                for _, configuration in member.logged_configurations
            ),
        ]

    def _waiting_configurations(self) -> Iterator[Configuration]:
        """The changes that wait for a MultiPaxos leader's window, possibly beyond their order."""
        for member in self.members.values():
            replica = member.replica if isinstance(member, VirtualMember) else None
            if isinstance(replica, MultiPaxosReplica) and replica.leadership is not None:
                for entry, _ in replica.leadership.assigned.values():
                    if entry.kind == EntryKind.CONFIGURATION:
                        yield decode_configuration(entry.data)

    def _await_catch_up(self) -> None:
        missed = self.invariants.committed_index

        def behind() -> int:
            return missed - min(self._commit_indexes().values(), default=0)

        self._await(
            "convergence",
            lambda: behind() <= 0,
            lambda: f"not all members reach entry {missed} while clients write",
            RECOVERY_S + behind() * ENTRY_S,
        )

    def _recover(self) -> None:
        """As in GroupRun; all states must become equal, and clients connect to all members."""
        super()._recover()
        behind = self.invariants.committed_index - min(self._commit_indexes().values(), default=0)
        self._await(
            "convergence",
            self._all_equal,
            lambda: f"applied: {self._commit_indexes()}",
            RECOVERY_S + behind * ENTRY_S,
        )
        digests = self._digests()
        if len(set(digests.values())) != 1:
            raise self.world.timestamp(
                Violation("equal-states", f"digests at the same entry: {digests}")
            )
        self._await(
            "reach",
            lambda: not self._missing_connections(),
            lambda: f"not connected: {self._missing_connections()}",
        )
        if self._sharing and self._sharing.clients:
            self._disturb_holders(self._sharing)

    def _disturb_holders(self, sharing: LockClientPool) -> None:
        """Interrupt connections, crash the leader, pause: none of it may end a lease or claim.

        Clients renew a lease after a third of its time. With the smallest limits, the next leader
        may need longer than the rest to learn what was chosen; leases may then end.
        """
        world = self.world
        sharing.hold_forever()
        self._await("progress", lambda: sharing.all_hold, lambda: "a client waits for a free lock")
        for _ in range(RESETS):
            for client in sharing.clients:
                for id in self.members:
                    self.network.reset(client.id, id)
            world.run(world.now + 2 * GRACE_S)
        if not sharing.all_hold:
            raise world.timestamp(Violation("leases-last", "a lost connection has ended a claim"))
        crashed_at = world.now
        for member in self._current_members():
            if member.is_leader:
                member.crash()
                world.after(0.1, member.restart)
        end = crashed_at + 1.5 * sharing.ttl_s
        world.run(end, lambda: any(member.is_leader for member in self._current_members()))
        soon = world.now < crashed_at + sharing.ttl_s / 2
        self.events["soon another leader"] += soon
        world.run(end)
        if soon and not sharing.all_hold:
            raise world.timestamp(Violation("leases-last", "a change of leader has ended a claim"))
        if soon:
            self._stall_holders(sharing)

    def _stall_holders(self, sharing: LockClientPool) -> None:
        """Have the clients run nothing for long, as in a call into C code, under two leaders."""
        world = self.world
        crashed = [member for member in self._current_members() if member.is_leader]
        for client in sharing.clients:
            client.pause()
        world.run(world.now + 1.5 * sharing.ttl_s)
        for member in crashed:
            member.crash()
        end = world.now + 1.5 * sharing.ttl_s
        world.run(end, lambda: any(member.is_leader for member in self._current_members()))
        soon = world.now < end - sharing.ttl_s
        world.run(end)
        for client in sharing.clients:
            client.resume()
        world.run(world.now + sharing.ttl_s)
        if soon and not sharing.all_hold:
            raise world.timestamp(Violation("leases-last", "a busy client has lost its claim"))
        for member in crashed:
            member.restart()

    # --- the end ----------------------------------------------------------------------------------

    def _current_members(self) -> list[VirtualMember]:
        """The members of the newest committed configuration, except those that lost their disk.

        Proxy leaders are excluded, too: they learn nothing.
        """
        ids = self.invariants.committed_configuration.ids
        return [
            member
            for member in self.members.values()
            if isinstance(member, VirtualMember) and member.id in ids and not member.destroyed
        ]

    def _commit_indexes(self) -> dict[ReplicaId, Index]:
        return {
            member.id: member.engine.replica.commit
            for member in self._current_members()
            if member.engine is not None
        }

    def _all_equal(self) -> bool:
        applied = self._commit_indexes()
        return len(applied) == len(self._current_members()) and set(applied.values()) == {
            self.invariants.committed_index
        }

    def _missing_connections(self) -> dict[EndpointId, set[ReplicaId]]:
        """The members that each client is not connected to, though they would serve it.

        Members send their addresses once for each change and connection. This network can lose that
        message and keep the connection, which TCP cannot; such a client need not know new members.
        """
        serving = {member.id for member in self._current_members() if member.duty.applies}
        missed = {}
        for client in (*self.callers, self.operator):
            told = serving & client.ever_known if client.id in self.network.uninformed else serving
            if client.running:
                missed[client.id] = told - client.core.routing.connected.keys()
        return {id: members for id, members in missed.items() if members}

    def _describe_state(self) -> str:
        roles = [
            f"{replica.id}: {replica.role} in term {replica.term}, log {replica.log.last_index}, "
            f"commit {replica.commit}"
            for member in self.members.values()
            for replica in [member.replica]
            if replica is not None
        ]
        return "; ".join(roles)

    def _digests(self) -> dict[ReplicaId, tuple[int, str]]:
        """The applied index and the digest of the state, as each member reports them."""
        told: dict[ReplicaId, tuple[int, str]] = {}
        present = [member for member in self._current_members() if member.duty.applies]

        def note(id: ReplicaId, result: Any) -> None:
            if isinstance(result, StatusReply):
                status = msgspec.msgpack.decode(result.status)
                told[id] = status["digest_at"], status["digest"]

        for member in present:
            deadline = self.operator.now + RECOVERY_S
            self.operator.core.inspect(
                member.id, GetStatus(0, digest=True), deadline, partial(note, member.id)
            )
        self.operator.end_turn()
        self._await(
            "convergence", lambda: len(told) == len(present), lambda: f"digests only of {told}"
        )
        # Entries may commit between two answers, so only equal indexes are compared.
        newest = max((index for index, _ in told.values()), default=0)
        return {id: digest for id, digest in told.items() if digest[0] == newest}

    def _fingerprint(self, coverage: dict[str, int]) -> tuple[int, ...]:
        done = repr((list(self.history.oracle.effects.items()), coverage))
        return (crc32(done.encode()),)  # equal in every process for equal runs

    def _coverage(self) -> dict[str, int]:
        counts = self._common_coverage(self.history.outcomes)
        counts.update(prefixed("bend", self.provocations.counts))
        for member in self.members.values():
            counts.update({f"sent {kind.__name__}": n for kind, n in member.sent.items()})
        if self._sharing:
            counts.update(prefixed("sharing", self._sharing.oracle.counts))
        counts["sent Heartbeat of an idle group"] = sum(
            member.slow_heartbeats for member in self.members.values()
        )
        counts["batches torn"] = sum(m.disk.batches_torn for m in self.members.values())
        if isinstance(self.invariants, MultiPaxosInvariants):
            counts.update(
                f"void {EntryKind(it.kind).name.lower()}" for it in self.invariants.void_entries
            )
        counts["committed"] = self.invariants.committed_index
        counts["keys expired"] = self._key_expiry.expired
        counts["messages"] = self.network.delivered
        return dict(counts)
