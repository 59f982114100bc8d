"""Changes of the group's members, by joint consensus.

Raft paper, section 6. Whichever replica leads takes the next step of a change, so the change
survives the leader that started it. The leader leaves a joint configuration once that configuration
has committed, and promotes a joining member once the member has caught up. No change starts before
an entry of the leader's own term has committed. This rule prevents the bug in single-server changes
that was found in 2015 (raft-dev).

A leader that removes itself leads until the configuration without it has committed, and then hands
over (dissertation, section 4.2.2). It appends no command after that entry. So the quorum that
commits the entry has the whole log, and any member of it can win the election at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from raycons.consensus import membership
from raycons.consensus.common.changes import Changes
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import EntryId, EntryKind
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.raft.messages import Append
from raycons.consensus.raft.progress import Progress

if TYPE_CHECKING:
    from raycons.consensus.raft.leader import Leader


class JointConsensus(Changes):
    """The steps of a change of members."""

    leader: Leader

    def __init__(self, leader: Leader) -> None:
        super().__init__(leader)
        self.removed: dict[ReplicaId, Progress] = {}  # removed, but not notified yet
        self.removes_leader = leader.state.id not in leader.state.configuration.ids

    def append(self, configuration: Configuration, now: float) -> EntryId:
        """Append a configuration, which takes effect at once."""
        leader = self.leader
        id = leader.append(EntryKind.CONFIGURATION, msgspec.msgpack.encode(configuration), now)
        leader.state.use_configuration(id.index, configuration)
        self.removed = leader.track_peers(now)
        self.removes_leader = leader.state.id not in configuration.ids
        leader.reads.ask_all_followers(now)  # those asked so far may no longer form a quorum
        return id

    def take_next_step(self, now: float) -> bool:
        """Continue a change whose last step has committed; return whether it removed the leader."""
        leader, state = self.leader, self.leader.state
        if state.commit < state.configuration_index or state.commit < leader.term_start:
            return False
        configuration = state.configuration
        if configuration.joint:
            self.append(membership.leave_joint(configuration), now)
            return False
        if self.removed:
            self._notify_removed()
        if state.id not in configuration.voters:
            return True
        if configuration.joining:
            for peer in list(leader.progress):
                if self.promote_if_caught_up(peer, now):
                    break
        return False

    def promote_if_caught_up(self, peer: ReplicaId, now: float) -> bool:
        """Make a joining member a voter if it has caught up; return whether it had."""
        state = self.leader.state
        if peer not in state.configuration.joining or not self.may_begin():
            return False
        if not self.has_caught_up(peer, state.log.last_index, now):
            return False
        if self.leader.progress[peer].match < state.configuration_index:
            return False  # in a short log, a member that has received nothing is not far behind
        self.append(membership.promote(state.configuration, peer), now)
        return True

    def _notify_removed(self) -> None:
        """Send the removed members the configuration without them, once and without waiting."""
        state = self.leader.state
        for peer, progress in self.removed.items():
            previous = progress.match
            term = state.log.term(previous)
            if term is not None and previous < state.commit:
                max_bytes = state.settings.max_append_bytes
                entries = tuple(state.log.slice(previous + 1, state.commit, max_bytes))
                state.outbox.send(peer, Append(state.term, (previous, term), entries, state.commit))
        self.removed = {}
