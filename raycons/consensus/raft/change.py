"""Changes of the group's members and of its leader.

Raft paper, section 6. Whichever replica leads takes the next step of a change, so the change
survives the leader that started it. The leader leaves a joint configuration once that configuration
has committed, and promotes a joining member once the member has caught up. No change starts before
an entry of the leader's own term has committed. This rule prevents the bug in single-server changes
that was found in 2015 (raft-dev).
"""

from __future__ import annotations

from random import Random

import msgspec

from raycons.config import RaftSettings
from raycons.consensus import membership
from raycons.consensus.changes import ConfigurationChanges
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Entry, EntryId, EntryKind, Refusal
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.core import Start
from raycons.consensus.raft.messages import Append
from raycons.consensus.raft.progress import Progress
from raycons.consensus.raft.snapshot import Snapshots

_decode = msgspec.msgpack.Decoder(Configuration).decode


class Changes(ConfigurationChanges, Snapshots):
    """Changes members, and hands leadership over."""

    def __init__(
        self, id: ReplicaId, start: Start, settings: RaftSettings, random: Random, now: float
    ) -> None:
        super().__init__(id, start, settings, random, now)
        self.removed_peers: dict[ReplicaId, Progress] = {}  # removed, but not notified yet

    # --- configurations ---------------------------------------------------------------------------

    def settled(self) -> bool:
        """Whether a new change may begin: none is in progress, and an entry of this term has
        committed.
        """
        return (
            self.commit >= self.term_start
            and self.commit >= self.configuration_index
            and not self.configuration.joint
        )

    def append_configuration(self, configuration: Configuration, now: float) -> EntryId:
        """Append a configuration, which takes effect at once."""
        id = self.append_as_leader(
            EntryKind.CONFIGURATION, msgspec.msgpack.encode(configuration), now
        )
        self._use(id.index, configuration)
        known = self.progress
        self.progress = {
            peer: known.get(peer) or Progress(self.log.last_index, now) for peer in self.peers()
        }
        self.removed_peers = {peer: known[peer] for peer in known if peer not in self.progress}
        self.ask_all_followers(now)  # those asked so far may be gone, or no longer form a quorum
        return id

    def configuration_appended(self, entry: Entry) -> None:
        """A configuration takes effect as soon as it is in the log."""
        self._use(entry.index, _decode(entry.data))

    def _use(self, index: Index, configuration: Configuration) -> None:
        self.configurations.append((index, configuration))

    def committed_further(self, now: float) -> None:
        """Take the next step of a change whose previous step has committed."""
        while len(self.configurations) > 1 and self.configurations[1][0] <= self.commit:
            self.configurations.pop(0)
        if self.role != "leader" or self.commit < self.configuration_index:
            return
        if self.commit < self.term_start:
            return
        if self.configuration.joint:
            self.append_configuration(membership.leave_joint(self.configuration), now)
            return
        self._notify_removed()
        if self.id not in self.configuration.voters:
            self._step_down_as_removed(now)
        elif self.configuration.joining:
            for peer, progress in list(self.progress.items()):
                if self._promote_if_caught_up(peer, progress, now):
                    break

    def follower_advanced(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """A joining member, or the successor in a transfer, may have caught up."""
        if self.role != "leader":
            return
        self._promote_if_caught_up(peer, progress, now)
        if peer == self.transferee:
            self.request_campaign()

    def _promote_if_caught_up(self, peer: ReplicaId, progress: Progress, now: float) -> bool:
        if peer not in self.configuration.joining or not self.settled() or self.transferee:
            return False
        if not self.has_caught_up(progress, self.log.last_index, now):
            return False
        if progress.match < self.configuration_index:
            return False  # in a short log, a member that has received nothing is not far behind
        self.append_configuration(membership.promote(self.configuration, peer), now)
        return True

    def _notify_removed(self) -> None:
        """Send the removed members the configuration without them, once and without waiting."""
        for peer, progress in self.removed_peers.items():
            previous = progress.match
            term = self.log.term(previous)
            if term is not None and previous < self.commit:
                entries = self.log.slice(previous + 1, self.commit, self.settings.max_append_bytes)
                self.send(peer, Append(self.term, (previous, term), tuple(entries), self.commit))
        self.removed_peers = {}

    def _step_down_as_removed(self, now: float) -> None:
        """The committed configuration excludes this leader: hand over to the most caught-up
        voter.
        """
        voters = [id for id in self.peers() if id in self.configuration.voters]
        best = max(voters, key=lambda id: self.progress[id].match)
        self.leases_ended = True
        self.send(best, TimeoutNow(self.term))
        self.become_follower(0, now, "removed from the configuration")

    def stop_leading(self, now: float) -> None:
        """Also discard the list of removed members, which only a leader notifies."""
        super().stop_leading(now)
        self.removed_peers = {}

    # --- handing over -----------------------------------------------------------------------------

    def transfer(self, to: ReplicaId, now: float) -> Refusal | None:
        """Hand leadership over; see `ConfigurationChanges`."""
        refusal = super().transfer(to, now)
        if refusal is None and self.transferee:
            self.wake(now)
        return refusal

    def successors(self) -> list[ReplicaId]:
        """The other voters."""
        return [id for id in self.peers() if id in self.configuration.voters]

    def held(self, progress: Progress) -> Index:
        """The index that the follower has acknowledged."""
        return progress.match

    def request_campaign(self) -> None:
        """Ask the successor to campaign, once it has the whole log."""
        progress = self.progress[self.transferee]
        if progress.match == self.log.last_index:
            self.leases_ended = True  # no lease reads in this term: the message may arrive late
            self.send(self.transferee, TimeoutNow(self.term))
        elif self.lossy_leader and progress.match and not self.streams_to(self.transferee):
            progress.become_replicate()  # send the rest again, without waiting for proof of a loss
