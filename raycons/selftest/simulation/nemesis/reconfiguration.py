"""The reconfigurer of a group, under any protocol: it adds, replaces and removes members.

It sends its orders through the shipped client core, and often learns late, or never, whether they
were carried out. Each protocol has a subclass that knows how the protocol numbers its
configurations.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.environment.network import EndpointId
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.quorums import is_quorum_of_both_phases
from raycons.lab.simulation.scenario import MAX_MEMBERS
from raycons.runtime.client.claims.claim_handle import ignore
from raycons.runtime.member.protocol import (
    Action,
    AddLearner,
    MembershipChanged,
    RemoveReplica,
    ReserveId,
)
from raycons.selftest.simulation.group import Group, GroupMember

ENDPOINT: EndpointId = -1000


class Reconfigurer[M: GroupMember](ClientProcess):
    """Sends one order at a time; `counts` counts how they ended."""

    order_timeout_s = 2.0

    def __init__(self, group: Group, build: Callable[..., M]) -> None:
        super().__init__(ENDPOINT, *group.for_clients)
        self._members: dict[ReplicaId, M] = group.members
        self._build_joiner = build
        self.busy = False  # whether an order is in progress, which may still change the members
        self._resting = False
        self._removal_based_on: Index = -1  # the configuration from which the last removal started
        self.counts: Counter[str] = Counter()

    def suspend(self) -> None:
        """Send no more orders until the faults have ended."""
        self._resting = True

    # --- what is known ----------------------------------------------------------------------------

    def latest_configuration(self) -> tuple[Index, Configuration]:
        """The number of the newest configuration that a member uses, and the configuration.

        Orders refer to a configuration by this number.
        """
        raise NotImplementedError

    def _may_change(self, index: Index, configuration: Configuration) -> bool:
        """Whether a change of this configuration can be ordered."""
        raise NotImplementedError

    def _base_configuration(self, reserved: MembershipChanged, index: Index) -> Index:
        """The configuration number for the order that adds the replica with the reserved id."""
        raise NotImplementedError

    def _is_still_member(self, id: ReplicaId) -> bool:
        """Whether another running member still counts this replica among the members."""
        raise NotImplementedError

    def _can_be_lost(self, member: M) -> bool:
        """Whether the group survives without a member that the newest configuration can spare."""
        return True

    def _lost_voter(self, configuration: Configuration) -> ReplicaId:
        """A voter that must be replaced first; 0: none."""
        unsound = (id for id in sorted(configuration.voters) if not self._members[id].is_healthy)
        return next(unsound, 0)

    # --- orders -----------------------------------------------------------------------------------

    def transfer(self) -> None:
        """Transfer leadership to a random member, if the protocol has a leader."""

    def lose_synced_writes(self) -> M | None:
        """Make a voter's disk lose synced data, if the protocol has a leader that notices it."""
        return None

    def change_members(self) -> None:
        """Add or remove a member; if a voter is lost, replace it before anything else."""
        index, configuration = self.latest_configuration()
        if self.busy or not self._may_change(index, configuration):
            return
        present = sorted(configuration.ids)
        grows = len(present) < 3 or (len(present) < MAX_MEMBERS and self.random.random() < 0.5)
        if self._lost_voter(configuration) or grows:
            self._send_request(ReserveId(), index, self._on_reserved)
            return
        lone = len(configuration.voters) == 1
        removable = [id for id in present if not (lone and id in configuration.voters)]
        if removable:
            self._removal_based_on = index
            id = self.random.choice(removable)
            self._send_request(RemoveReplica(id), index, partial(self._on_removed, id))

    def lose_disk(self) -> None:
        """Destroy a voter's disk. This also destroys the voter's identity, so it never returns.

        Do nothing unless the group survives the loss: the other voters must form a quorum, and no
        change of members may be in progress or still take effect.
        """
        member = self._choose_victim()
        if member is not None:
            self.counts["disks lost"] += 1
            self.decommission(member)
            self.change_members()

    def corrupt_disk(self) -> None:
        """Damage a record on a voter's disk, which the next read detects by its checksum.

        The voter continues to run until then, unless the reconfigurer replaces it earlier. The
        group can always lose this voter, so the record is never the last good copy.
        """
        member = self._choose_victim()
        if member is not None:
            record = member.disk.corrupt_record(self.random)
            self.counts["records rotten"] += 1
            self.world.log_event("bit-rot", f"member {member.id}", record)
            if self.random.random() < 0.5:
                self.change_members()

    def _choose_victim(self) -> M | None:
        """A voter that the group can do without, if there is one."""
        index, configuration = self.latest_configuration()
        voters = configuration.voters
        spare = [
            id for id in sorted(voters) if is_quorum_of_both_phases(configuration, voters - {id})
        ]
        settled = not configuration.joint and self._removal_based_on < index
        members = [self._members[id] for id in configuration.ids]
        sound = all(member.is_healthy for member in members)
        if self.busy or not spare or not (settled and sound):
            return None
        victim = self._members[self.random.choice(spare)]
        return victim if self._can_be_lost(victim) else None

    def _send_request(self, action: Action, based_on: Index, then: Callable[[Any], None]) -> None:
        if self.busy or self._resting or not self.running:
            return
        self.busy = True
        self.world.log_event("order", action, f"based on {based_on}")
        self.core.change_members(
            action,
            based_on,
            self.now + self.order_timeout_s,
            partial(self._action_ended, action, then),
        )
        self.end_turn()

    def _action_ended(self, action: Action, then: Callable[[Any], None], result: Any) -> None:
        self.busy = False
        self.world.log_event("told", action, "->", result)
        name = type(action).__name__
        ending = "done" if isinstance(result, MembershipChanged) else type(result).__name__
        self.counts[f"{name} {ending}"] += 1
        # The core is still handling an event, and cannot accept another order before it returns.
        self.world.after(0.0, then, result)

    def _on_reserved(self, result: Any) -> None:
        if not isinstance(result, MembershipChanged):
            return
        member = self._build_joiner(result.value)
        member.start()
        index, configuration = self.latest_configuration()
        replaces = self._lost_voter(configuration)
        voter = bool(replaces) or self.random.random() < 0.8
        if voter and not replaces and configuration.voters and self.random.random() < 0.4:
            replaces = self.random.choice(sorted(configuration.voters))
        add = AddLearner(member.id, member.nonce, f"host-{member.id}", voter, replaces)
        self._send_request(add, self._base_configuration(result, index), ignore)

    def _on_removed(self, id: ReplicaId, result: Any) -> None:
        if isinstance(result, MembershipChanged):
            # The replica runs for a while longer, and may not have learned of its removal.
            self.world.after(self.random.uniform(0.0, 3.0), self._destroy, id)

    def _destroy(self, id: ReplicaId) -> None:
        if not self._is_still_member(id):
            self.decommission(self._members[id])

    def decommission(self, member: M) -> None:
        """End the replica for good."""
        member.crash()
        member.destroyed = True
        self.counts["members destroyed"] += 1
        self.world.log_event("destroy", f"member {member.id}")
