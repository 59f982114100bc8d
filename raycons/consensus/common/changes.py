"""Changes of a group's members and of its log's format, as far as Raft and MultiPaxos share them.

A change is a function from one configuration to the next. The leader makes one change at a time,
and refuses a request that is based on an older configuration than the current one. Each protocol
decides in its own module when a configuration takes effect.

Followers report the newest format that they handle with each answer to a heartbeat. When all
members, including learners, report a newer format than the group's, the leader raises
`Configuration.version` by a log entry. Everything in the new format follows that entry in every
log, so truncating the entry also truncates what depends on it.

A replica that joins late, or was downgraded, may run a release that cannot read the group's format.
It finds the version in that entry or in a snapshot's configuration, before it receives anything
that it cannot read. It then halts, and its missing acknowledgements exclude it from every quorum.
Its store stays unchanged, and a newer release continues with it.

Known limit: if a member is downgraded just after it reported a newer format, the leader still
counts it as newer. The member halts when the version rises.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, EntryId, Refusal
from raycons.consensus.quorum import Index, ReplicaId

if TYPE_CHECKING:
    from raycons.consensus.common.leader import LeaderState

Change = Callable[[Configuration], Configuration]


class Changes:
    """A leader's changes of the configuration."""

    def __init__(self, leader: LeaderState) -> None:
        self.leader = leader
        # of each joining member: an index that it should reach, and by when
        self._targets: dict[ReplicaId, tuple[Index, float]] = {}

    def may_begin(self) -> bool:
        """Whether the previous change has ended, and no transfer is in progress."""
        return self.leader.settled() and not self.leader.transferee

    def propose(self, change: Change, based_on: Index, now: float) -> EntryId | Refusal:
        """Apply `change` to the configuration with index `based_on`, and append the result.

        Raises membership.BadChange if the change does not fit.
        """
        state = self.leader.state
        if based_on != state.configuration_index:
            return Refusal("configuration-changed", state.id)
        if not self.may_begin():
            return Refusal("change-in-progress", state.id)
        return self.append(change(state.configuration), now)

    def has_caught_up(self, peer: ReplicaId, last: Index, now: float) -> bool:
        """Whether a joining member is close to the leader's entry `last`, or keeps up with it.

        Under load, a distant member always lacks the entries in flight. It keeps up if it gets all
        that it lacked at one moment within an election timeout (dissertation, section 4.2.1).
        """
        settings = self.leader.state.settings
        match: Index = self.leader.progress[peer].match
        if last - match <= settings.caught_up_entries:
            return True
        target, deadline = self._targets.get(peer, (0, -NEVER))
        if now <= deadline:
            return match >= target
        self._targets[peer] = last, now + settings.election_timeout_s
        return False

    def check_upgrade(self, now: float) -> None:
        """Once a heartbeat: raise the group's version to the newest that every member handles."""
        state = self.leader.state
        if state.versions.offered <= state.configuration.version or not self.may_begin():
            return
        versions = [progress.version for progress in self.leader.progress.values()]
        handled = min([state.versions.offered, *versions])
        if handled > state.configuration.version:
            self.append(membership.raise_version(state.configuration, handled), now)

    def append(self, configuration: Configuration, now: float) -> EntryId:
        """Add a configuration to the log; provided by each protocol."""
        raise NotImplementedError
