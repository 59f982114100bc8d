"""Reconfiguration: a change that is chosen in slot i is in force from slot i + window on.

Every slot therefore has one set of acceptors, which all replicas agree on before anything is
proposed in it (Lamport, Malkhi and Zhou, "Reconfiguring a State Machine", 2010, section 3), and no
quorum is joint. The leader fills the slots between with no-ops, so that a change does not wait for
traffic. It proposes in the first slot of the new era only when a quorum of that era has everything
before it. Once that slot is chosen, nothing depends on the old acceptors any more.

That check costs writes one round trip. The no-ops would cost another, so a busy leader sends them
together with its next command.

The present leader promotes joining members and raises the version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from raycons.consensus import membership
from raycons.consensus.common.changes import Changes
from raycons.consensus.configuration import Configuration, Role
from raycons.consensus.contract import EntryId, EntryKind
from raycons.consensus.paxos.multipaxos.messages import Heartbeat
from raycons.consensus.quorum import Index, ReplicaId

if TYPE_CHECKING:
    from raycons.consensus.paxos.multipaxos.leader import Leader


class Reconfiguration(Changes):
    """The steps of a change of members."""

    leader: Leader

    def __init__(self, leader: Leader) -> None:
        super().__init__(leader)
        self.slot: Index = 0  # of this leader's last change

    def append(self, configuration: Configuration, now: float) -> EntryId:
        """Propose a configuration, which takes effect `window` slots later."""
        if configuration.joint:
            # Each slot belongs to one era, so the quorums of two eras need not intersect.
            configuration = membership.leave_joint(configuration)
        data, version = (
            msgspec.msgpack.encode(configuration),
            self.leader.state.configuration.version,
        )
        id = self.leader.append(EntryKind.CONFIGURATION, data, now, version=version)
        self.slot = id.index
        return id

    def fill_window(self) -> None:
        """Propose no-ops up to the first slot of the newest era."""
        self.leader.fill_through(self.leader.state.eras[-1].first)

    def fill_window_unless_busy(self, now: float) -> None:
        """During a change, fill the window, unless a command is likely to arrive soon."""
        state = self.leader.state
        is_busy = state.command_at < now < state.command_at + state.reply_timeout_s(now)
        if self.leader.assigned or not is_busy:
            self.fill_window()

    def take_next_step(self, eras_changed: bool, now: float) -> None:
        """More slots are chosen: continue a change of members, or a transfer."""
        leader, state = self.leader, self.leader.state
        if state.eras[-1].first == state.commit + 1:
            leader.send_heartbeats(now)  # the next era waits for a quorum to know of this one's end
        if leader.transferee in leader.progress and state.configuration.has_separate_roles:
            leader.continue_transfer()  # these may be the last slots that it waits for
        if not eras_changed:
            return
        leader.reads.restart_rounds()
        farewell = Heartbeat(state.term, state.commit, leader.first_own, leader.rounds.newest)
        for peer in leader.track_peers(now):
            state.outbox.send(peer, farewell)
        leader.campaign.conclude(now)  # asks the new acceptors for their promises
        leader.schedule_heartbeats(now)  # so that the era can open soon
        is_removed = len(state.eras) == 1 and state.id not in state.configuration.proposers
        if is_removed and leader.is_current:
            leader.step_down_for(leader.best_successor(), now, "removed from the configuration")

    def promote_if_caught_up(self, peer: ReplicaId, now: float) -> None:
        """Give a joining member its role once it has caught up."""
        leader, state = self.leader, self.leader.state
        member = state.configuration.peer(peer)
        if member is None or member.role != Role.JOINING or not self.may_begin():
            return
        if not self.has_caught_up(peer, state.commit, now):
            return
        known = leader.progress[peer].known
        if known < state.configuration_index:
            return  # in a short log, a member that has received nothing is not far behind
        if known < max(state.kept, leader.term_start):
            # Other members discard entries that a majority of the replicas keeps, so a new replica
            # must have all of them. An earlier leader may have reported more as kept than this one
            # knows, but nothing after `term_start`.
            return
        self.append(membership.promote(state.configuration, peer), now)
