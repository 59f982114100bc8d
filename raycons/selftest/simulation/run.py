"""One seed of a group with a log: its members, clients, faults and invariants.

Besides the checks that all protocols share (`phases`), all members must end with equal states.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Any
from zlib import crc32

import msgspec

from raycons.consensus.configuration import Configuration, Duty, Peer, Role, duties
from raycons.consensus.contract import EntryKind
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.shapes import renumbered
from raycons.lab.simulation.buggify import Buggifier
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.processes.clients import KvClient, WorkloadClient
from raycons.lab.simulation.processes.key_expiry import KeyExpiryChecker
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.processes.read_levels import RevisionTimeline, SessionExpectations
from raycons.lab.simulation.quorums import draw_shape
from raycons.lab.simulation.scenario import Scenario, draw_seed
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.member.protocol import GetStatus, StatusReply
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.commands import Operation
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.selftest.simulation.checks.contract import invariants_for
from raycons.selftest.simulation.checks.history import SESSIONS
from raycons.selftest.simulation.checks.multipaxos_invariants import MultiPaxosInvariants
from raycons.selftest.simulation.checks.observer import observe_commands
from raycons.selftest.simulation.checks.replica_states import RecordingState, StateChecker
from raycons.selftest.simulation.coordination.client_pool import LockClientPool
from raycons.selftest.simulation.coordination.lock_clients import GRACE_S
from raycons.selftest.simulation.members import VirtualMember
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.nemesis.impostors import ImpostorInjector
from raycons.selftest.simulation.nemesis.log_reconfiguration import (
    LogReconfigurer,
    RoleReconfigurer,
)
from raycons.selftest.simulation.phases import RECOVERY_S, PhasedRun
from raycons.selftest.simulation.proxies import VirtualProxy
from raycons.selftest.simulation.rare_events import COUNTED_REASONS

# A missing entry may need a message, a sync and an answer of its own, if the settings say so.
ENTRY_S = 0.03
RESETS = 4  # how often to interrupt the connections of clients that hold a claim


class LogRun(PhasedRun):
    """Everything in one seed. `scenario`, if given, replaces the one that the seed draws."""

    def __init__(self, seed: int, scenario: Scenario | None = None, protocol: str = "raft") -> None:
        self.world = World(seed)
        self.scenario = scenario or draw_seed(seed, protocol)
        self.network = Network(
            self.world, self.world.random("network"), self.scenario.weather, self.scenario.rtt_s
        )
        self.invariants = invariants_for(self.scenario.protocol)
        self.states = StateChecker()
        self._sharing = LockClientPool(self.world, self.network, self.scenario, self.invariants)
        self.history = self._sharing.history
        self.provocations = Buggifier(self.world.random("provocation"), self.scenario.bends)
        self.members: dict[ReplicaId, VirtualMember | VirtualProxy] = {}
        self.events: Counter[str] = Counter()
        self._timeline = RevisionTimeline()
        self._key_expiry = KeyExpiryChecker(self.world, self.scenario.drift, self._jumped_s)
        self.history.oracle.on_expired = self._key_expiry.on_expired
        self._create_founders()
        self.callers: list[WorkloadClient] = [
            self._create_client(-number) for number in range(1, self.scenario.clients + 1)
        ]
        self.callers += self._sharing.create_clients(self.members)
        looks_after = RoleReconfigurer if self.scenario.roles else LogReconfigurer
        self.operator = looks_after(
            self.world, self.network, self.scenario, self.members, self._build_joiner
        )
        self.impostors = ImpostorInjector(self.world, self.network, self._make_impostor)
        self.nemesis = Nemesis(
            self.world,
            self.network,
            self.scenario,
            self.members,
            self.callers,
            self.operator,
            self.impostors,
        )

    # --- building ---------------------------------------------------------------------------------

    def _create_founders(self) -> None:
        """Create the first members, which all know each other."""
        voters, size = self.scenario.voters, self.scenario.voters + self.scenario.learners
        founders = duties(self.scenario.roles, size)
        for id, duty in enumerate(founders, 1):
            self._build(id, duty)
        ids = [member.id for member in self.members.values() if _is_voter(member, voters)]
        shape = draw_shape(self.world.random("quorums"), self.scenario.quorums, len(ids))
        first = Configuration(
            tuple(
                Peer(
                    member.id,
                    member.nonce,
                    Role.VOTER if member.id in ids else Role.LEARNER,
                    host=f"host-{member.id}",
                    duty=member.duty,
                )
                for member in self.members.values()
            ),
            next_id=len(founders) + 1,
            version=self.scenario.version,
            lease_s=self.scenario.lease_s,
            window=self.scenario.window,
            shape=renumbered(shape, ids),
        )
        for member in self.members.values():
            member.create(first)

    def _create_client(self, id: EndpointId) -> WorkloadClient:
        return KvClient(
            id,
            self.world,
            self.network,
            self.scenario,
            self.members,
            self.history,
            self._min_revision,
            self._expectations if self.scenario.levels is not None else None,
            self._key_expiry if self.scenario.key_ttl_s else None,
        )

    def _build_joiner(self, id: ReplicaId, duty: Duty = Duty.ALL) -> VirtualMember | VirtualProxy:
        """Create the store of a replica with a reserved id; its log will hold its configuration."""
        member = self._build(id, duty)
        member.create(Configuration((), 1))
        return member

    def _build(self, id: ReplicaId, duty: Duty) -> VirtualMember | VirtualProxy:
        member: VirtualMember | VirtualProxy
        if duty == Duty.PROXY:
            member = VirtualProxy(id, self.world, self.network, self.scenario, self._count_event)
            self.members[id] = member
            return member
        member = VirtualMember(
            id,
            self.world,
            self.network,
            self.invariants,
            self.scenario,
            partial(self._make_machine, id),
            self._count_event,
            self.provocations,
            duty,
        )
        self.members[id] = member
        return member

    def _make_impostor(self, id: ReplicaId, address: EndpointId) -> MemberProcess:
        machine = self._make_unwatched_machine
        return MemberProcess(
            id, self.world, self.network, self.scenario, machine, _ignore_event, address
        )

    def _make_unwatched_machine(self, state: State) -> SessionTable:
        return SessionTable(KeyValueMachine(state, self.scenario.key_value), state)

    def _make_machine(self, id: ReplicaId, state: State) -> Machine:
        assert isinstance(state, WriteBehindState)
        watched = RecordingState(state, f"replica {id}", self.states)
        key_value = KeyValueMachine(watched, self.scenario.key_value)
        sessions = SessionTable(key_value, watched)
        self._sharing.observe(key_value)
        observe_commands(sessions, SESSIONS, self.history)
        watched.watch(sessions)
        return sessions

    def _min_revision(self, _: Operation) -> int:
        return self.history.floor

    def _jumped_s(self) -> float:
        return sum(member.clock.jumped_s for member in self.members.values())

    def _expectations(self) -> SessionExpectations:
        slowest = 1 - self.scenario.drift
        committed = partial(getattr, self.history.oracle, "revision")
        return SessionExpectations(self._timeline, committed, slowest, self.events)

    def _count_event(self, name: str, fields: dict[str, Any]) -> None:
        if name == "role-changed":
            self.events[f"became-{fields['role']}"] += 1
            if fields["reason"] in COUNTED_REASONS:
                self.events[f"because {fields['reason']}"] += 1
        else:
            self.events[name] += 1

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
                        yield msgspec.msgpack.decode(entry.data, type=Configuration)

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
        """As in PhasedRun; all states must become equal, and clients connect to all members,
        too.
        """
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

        if self._sharing.clients:
            self._disturb_holders()

    def _disturb_holders(self) -> None:
        """Interrupt connections, crash the leader, pause: none of it may end a lease or claim.

        Clients renew a lease after a third of its time. With the smallest limits, the next leader
        may need longer than the rest to learn what was chosen; leases may then end.
        """
        world, sharing = self.world, self._sharing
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
            self._stall_holders()

    def _stall_holders(self) -> None:
        """Have the clients run nothing for long, as in a call into C code, under two leaders."""
        world, sharing = self.world, self._sharing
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
        counts = Counter(self.events)
        counts.update({f"fault {kind}": count for kind, count in self.nemesis.counts.items()})
        counts.update({f"order {name}": count for name, count in self.operator.counts.items()})
        counts.update({f"impostor {kind}": n for kind, n in self.impostors.counts.items()})
        counts.update({f"result {name}": count for name, count in self.history.outcomes.items()})
        counts.update({f"bend {point}": n for point, n in self.provocations.counts.items()})
        for member in self.members.values():
            counts.update({f"sent {kind.__name__}": n for kind, n in member.sent.items()})
        counts.update({f"sharing {name}": n for name, n in self._sharing.counts().items()})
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


def _is_voter(member: VirtualMember | VirtualProxy, voters: int) -> bool:
    """Whether a founder is a voter: an acceptor, or one of the first `voters` members."""
    return member.duty == Duty.ACCEPTOR or (member.duty == Duty.ALL and member.id <= voters)


def _ignore_event(name: str, fields: dict[str, Any]) -> None:
    """Coverage counts members only, not impostors."""
