"""Invariants that Raft must keep at every step; each check looks only at what the step changed.

Some names are from the Raft paper's figure 3. There are more invariants in `raft_local_state` (what
replicas conclude from messages), `crash_consistency` (the content of disks), `replica_states` (the
replicated state) and `disk.read_back` (what is left of a log after a power failure):

    election-safety          one leader a term, elected by a quorum of durable votes
    vote-once                a replica votes once in a term, and answers when the vote is on disk
    campaigns                a term begins with a candidate; a candidate follows no leader
    leader-append-only       a leader never cuts or overwrites its own log
    log-matching             entries with equal ids have equal content and equal predecessors; and a
                             replica's log ends where its writes do
    leader-completeness      a leader holds everything that was committed in earlier terms
    state-machine-safety     at each index all replicas apply the same entry, with the same answer
    committed-is-durable     a leader commits up to an entry of its own term that a quorum has on
                             disk, and no replica loses an entry that was committed up to its term
    acknowledged-is-durable  a follower acknowledges only what its disk holds
    lease-exclusivity        no lease is valid once a later term has a leader
    recovery                 a restart finds everything that was durable
    monotony                 the term and the commit index never fall
    configuration            a replica uses the latest one in its log; only its electors campaign; a
                             leader changes it after its term's first commit, one change at a time
    identity                 an id is given to one replica only

`election-safety` and `committed-is-durable` count quorums themselves, from mirrors of what the
replicas wrote. So they find a wrong count in the tested code at once, before it does harm.
"""

from collections.abc import Collection, Sequence
from typing import Any

from raycons.consensus.configuration import Configuration, decode_configuration
from raycons.consensus.contract import (
    Apply,
    Effect,
    Entry,
    EntryId,
    EntryKind,
    InstallSnapshot,
    Persist,
    RoleChanged,
    Send,
    Term,
)
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.messages import Appended, VoteReply
from raycons.consensus.raft.replica import RaftReplica
from raycons.lab.simulation.quorums import is_phase2_quorum
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.common import ProtocolInvariants
from raycons.selftest.simulation.checks.raft_disk_mirror import RaftDiskMirror
from raycons.selftest.simulation.checks.raft_local_state import RaftLocalStateChecker

READ_BYTES = 1 << 20


class RaftInvariants(ProtocolInvariants[RaftDiskMirror]):
    """The global view of all logs, all votes and all committed entries."""

    def __init__(self) -> None:
        super().__init__(RaftLocalStateChecker())
        self._known: dict[EntryId, tuple[Term, Entry]] = {}  # id -> predecessor's term, content
        self._committed: list[EntryId] = [EntryId(0, 0)]  # by index
        self._commits: list[tuple[Index, Term]] = []  # up to where each term's leader committed
        self._time_us = 0  # the replicated time of the last committed entry
        self._leaders: dict[Term, ReplicaId] = {}
        self._campaigned: set[Term] = {0}  # terms that had a candidate
        self._votes: dict[tuple[ReplicaId, Term], ReplicaId] = {}

    # --- lives of replicas ------------------------------------------------------------------------

    def _create_mirror(self, id: ReplicaId, configuration: Configuration) -> RaftDiskMirror:
        return RaftDiskMirror(id, configuration)

    def on_started(self, replica: RaftReplica) -> None:
        mirror, log = self._mirrors[replica.id], replica.log
        entries: list[Entry] = []
        while (first := log.base.index + len(entries) + 1) <= log.last_index:
            entries += log.slice(first, log.last_index, READ_BYTES)
        previous = log.base.term
        for entry in entries:
            self._check_log_matching(replica.id, previous, entry)
            previous = entry.term
        durable = mirror.durable_hard_state
        if replica.term < durable.term or (
            replica.term == durable.term and durable.vote and replica.vote != durable.vote
        ):
            raise Violation(
                "recovery",
                f"replica {replica.id} had {durable} durable, but restarts in term "
                f"{replica.term} with vote {replica.vote}",
            )
        configurations = list(replica.configurations)
        hard_state = type(durable)(replica.term, replica.vote)
        mirror.on_recovered(log.base, [entry.term for entry in entries], configurations, hard_state)
        self._terms[replica.id] = replica.term
        self._commit[replica.id] = 0  # the commit index is not on disk
        self._applied[replica.id] = replica.commit

    # --- effects ----------------------------------------------------------------------------------

    def check_effects(self, replica: RaftReplica, effects: Sequence[Effect], now: float) -> None:
        mirror = self._mirrors[replica.id]
        leader = replica.leadership
        if leader is not None and replica.term < self._last_led and leader.reads.lease_holds(now):
            raise Violation(
                "lease-exclusivity",
                f"leader {replica.id} of term {replica.term} holds a lease, but term "
                f"{self._last_led} has a leader",
            )
        if replica.commit > self.committed_index:
            self._check_commit(replica, mirror)
        for effect in effects:
            if isinstance(effect, Send):
                continue  # the usual case; `on_sent` checks the messages
            if isinstance(effect, Persist):
                self._on_persist(replica, mirror, effect)
            elif isinstance(effect, Apply):
                self._on_apply(replica, mirror, effect.entries)
            elif isinstance(effect, InstallSnapshot):
                self._on_snapshot_installed(replica, mirror, effect)
            elif isinstance(effect, RoleChanged):
                self._role_changed(replica, mirror, effect)
        self._check_monotonicity(replica)
        if replica.role == "leader":
            self._check_leader_is_member(replica)
        log = replica.log
        if (log.last_index, log.last_term) != mirror.last:
            raise Violation(
                "log-matching",
                f"replica {replica.id} believes that its log ends with {log.last}, but what it "
                f"wrote ends with {mirror.last}",
            )
        if replica.configuration != mirror.configuration:
            raise Violation(
                "configuration",
                f"replica {replica.id} acts on {replica.configuration}, but the latest in its log "
                f"is {mirror.configuration}",
            )

    def _on_persist(self, replica: RaftReplica, mirror: RaftDiskMirror, write: Persist) -> None:
        cuts = write.truncate_from and write.truncate_from <= mirror.last_index
        if cuts and self._leaders.get(replica.term) == replica.id and replica.role == "leader":
            raise Violation(
                "leader-append-only",
                f"leader {replica.id} of term {replica.term} truncates its log at "
                f"{write.truncate_from}",
            )
        if cuts and write.truncate_from <= self._commit[replica.id]:
            raise Violation(
                "state-machine-safety",
                f"replica {replica.id} truncates its log from {write.truncate_from}, but applied "
                f"up to {self._commit[replica.id]}",
            )
        if cuts:
            # Not `replica.term`, which later messages of the same turn may have raised.
            term = max(mirror.hard_state.term, write.entries[0].term if write.entries else 0)
            self._check_truncation(mirror, write.truncate_from, term)
        first = write.truncate_from if cuts else mirror.last_index + 1
        previous = mirror.term(first - 1)
        for offset, entry in enumerate(write.entries):
            if entry.index != first + offset or previous is None:
                raise Violation(
                    "log-matching",
                    f"replica {replica.id} writes entry {entry.index} where "
                    f"{first + offset} is next",
                )
            self._check_log_matching(replica.id, previous, entry)
            previous = entry.term
            if entry.kind == EntryKind.CONFIGURATION:
                self._check_change(replica, mirror, entry)
        mirror.persist(write)

    def _check_truncation(self, mirror: RaftDiskMirror, first: Index, term: Term) -> None:
        """Check that no committed entry is cut, so that it stays on the disks of a quorum.

        A late message can cut an entry that a later term has committed (Raft paper, figure 8).
        That is harmless: a replica that has not seen that term was not part of its quorum.
        """
        is_committed = first <= min(self.committed_index, self._committed_before(term + 1))
        if is_committed and self._committed[first].term == mirror.term(first):
            raise Violation(
                "committed-is-durable",
                f"replica {mirror.id} truncates {self._committed[first]}, which is committed",
            )

    def _check_leader_is_member(self, replica: RaftReplica) -> None:
        """Check that the leader has not committed a configuration without itself."""
        removed = replica.id not in replica.configuration.electors
        if removed and replica.commit >= replica.configuration_index:
            raise Violation("configuration", f"replica {replica.id} leads, but was removed")

    def _check_change(self, replica: RaftReplica, mirror: RaftDiskMirror, entry: Entry) -> None:
        """Check that the last change, and an entry of the leader's term, have committed."""
        if replica.role != "leader" or entry.term != replica.term:
            return
        pending = mirror.configurations[-1][0]
        if replica.commit < pending or mirror.term(replica.commit) not in (None, replica.term):
            raise Violation(
                "configuration",
                f"leader {replica.id} of term {replica.term} changes members in entry "
                f"{entry.index}, but has committed only up to {replica.commit}; "
                f"the last change is entry {pending}",
            )

    def last_change(self, replica: RaftReplica) -> Index:
        return replica.configuration_index

    def _check_log_matching(self, id: ReplicaId, previous: Term, entry: Entry) -> None:
        """Check that entries with equal ids have equal content and equal predecessors.

        By induction, two logs with a common entry are equal up to it.
        """
        known = self._known.get((entry.index, entry.term))  # type: ignore[call-overload]
        if known is None:
            self._known[EntryId(entry.index, entry.term)] = (previous, entry)
        elif known[0] != previous or (known[1] is not entry and known[1] != entry):
            raise Violation(
                "log-matching",
                f"replica {id} holds {entry} after term {previous}, "
                f"another one {known[1]} after term {known[0]}",
            )

    def _on_snapshot_installed(
        self, replica: RaftReplica, mirror: RaftDiskMirror, write: InstallSnapshot
    ) -> None:
        last = EntryId(*write.meta.last)
        if last.index > self.committed_index or self._committed[last.index] != last:
            raise Violation(
                "state-machine-safety",
                f"replica {replica.id} installs a snapshot of {last}, which was not committed",
            )
        mirror.install(write)
        self._applied[replica.id] = last.index

    # --- elections --------------------------------------------------------------------------------

    def _role_changed(
        self, replica: RaftReplica, mirror: RaftDiskMirror, effect: RoleChanged
    ) -> None:
        if effect.role in ("candidate", "leader") and not any(
            replica.id in configuration.electors
            for configuration in self._uncommitted_configurations(replica, mirror)
        ):
            raise Violation(
                "configuration", f"replica {replica.id} is {effect.role}, but is not a voter"
            )
        if effect.role in ("pre-candidate", "candidate"):
            if effect.leader:
                raise Violation(
                    "campaigns",
                    f"replica {replica.id} is {effect.role}, and follows {effect.leader}",
                )
            if effect.role == "candidate":
                self._campaigned.add(effect.term)
        if effect.role == "leader":
            self._on_elected(replica, mirror, effect.term)

    def _on_elected(self, replica: RaftReplica, mirror: RaftDiskMirror, term: Term) -> None:
        id = replica.id
        other = self._leaders.setdefault(term, id)
        self._last_led = max(self._last_led, term)
        if other != id:
            raise Violation("election-safety", f"replicas {other} and {id} both lead term {term}")
        own = mirror.durable_hard_state
        voters = [voter for voter in self._mirrors if self._votes.get((voter, term)) == id]
        if own.term == term and own.vote == id:
            voters.append(id)
        if not self._is_quorum(replica, mirror, voters):
            raise Violation(
                "election-safety",
                f"replica {id} leads term {term} with the durable votes of {voters} only",
            )
        index = self._committed_before(term)
        held = mirror.term(index)
        if index > mirror.base.index and held != self._committed[index].term:
            raise Violation(
                "leader-completeness",
                f"replica {id} leads term {term}, but its log ({mirror.base.index}.."
                f"{mirror.last_index}) lacks {self._committed[index]}, which was committed",
            )

    def _uncommitted_configurations(
        self, replica: RaftReplica, mirror: RaftDiskMirror
    ) -> list[Configuration]:
        """The last configuration that the replica knows to be committed, and those after it."""
        known = self._commit[replica.id]
        later = [own for index, own in mirror.configurations if index > known]
        committed = [own for index, own in mirror.configurations if index <= known]
        return [*committed[-1:], *later, replica.configuration]

    def _committed_before(self, term: Term) -> Index:
        """The highest index committed by a leader of an earlier term."""
        for index, committed_in in reversed(self._commits):
            if committed_in < term:
                return index
        return 0

    # --- messages ---------------------------------------------------------------------------------

    def on_sent(self, id: ReplicaId, to: ReplicaId, message: Any) -> None:
        kind = type(message)
        mirror = self._mirrors[id]
        durable = mirror.durable_hard_state
        if kind is VoteReply:
            if not message.granted:
                return
            earlier = self._votes.setdefault((id, message.term), to)
            if earlier != to:
                raise Violation(
                    "vote-once",
                    f"replica {id} votes for both {earlier} and {to} in term {message.term}",
                )
            if durable.term < message.term or (durable.term == message.term and durable.vote != to):
                raise Violation(
                    "vote-once",
                    f"replica {id} votes for {to} in term {message.term}, "
                    f"but {durable} is on its disk",
                )
        elif kind is Appended:
            # If a later term began while the answer waited for the disk, the entries that it
            # acknowledges may have been truncated since. That is as harmless as an answer that the
            # network delays.
            if message.term == self._terms[id] and message.matched > mirror.durable_last:
                raise Violation(
                    "acknowledged-is-durable",
                    f"replica {id} acknowledges {message.matched} to {to}, "
                    f"but holds {mirror.durable_last} on disk",
                )
            if message.term > durable.term:
                raise Violation(
                    "acknowledged-is-durable",
                    f"replica {id} answers in term {message.term}, but {durable} is on its disk",
                )
        elif kind is SnapshotChunk:
            self._snapshots[message.snapshot] = message.meta.last[0]
        elif kind is SnapshotReply and message.installed:
            last = self._snapshots[message.snapshot]
            if mirror.durable_last < last:
                raise Violation(
                    "acknowledged-is-durable",
                    f"replica {id} acknowledges a snapshot up to {last} that is not on its disk",
                )

    # --- commits ----------------------------------------------------------------------------------

    def _check_commit(self, replica: RaftReplica, mirror: RaftDiskMirror) -> None:
        """Check a new highest commit index against the rule in the Raft paper."""
        index = replica.commit
        term = mirror.term(index)
        if term is None or (replica.role == "leader" and term != replica.term):
            raise Violation(
                "committed-is-durable",
                f"{replica.role} {replica.id} of term {replica.term} "
                f"commits {index} of term {term}",
            )
        holders = [id for id, disk in self._mirrors.items() if disk.holds_durably(index, term)]
        if not self._is_quorum(replica, mirror, holders):
            raise Violation(
                "committed-is-durable",
                f"replica {replica.id} commits {EntryId(index, term)}, "
                f"which only {holders} hold on disk",
            )
        # The entry has the term of the leader that committed it, because a leader commits only up
        # to an entry of its own term.
        if self._commits and self._commits[-1][1] == term:
            self._commits[-1] = (index, term)
        else:
            self._commits.append((index, term))

    def _is_quorum(
        self, replica: RaftReplica, mirror: RaftDiskMirror, members: Collection[ReplicaId]
    ) -> bool:
        """Whether `members` are a quorum of the configuration before or after these effects.

        `check_effects` checks that the replica uses the latest configuration in its log.
        """
        return any(
            is_phase2_quorum(configuration, members)
            for configuration in (mirror.configuration, replica.configuration)
        )

    def _on_apply(
        self, replica: RaftReplica, mirror: RaftDiskMirror, entries: Sequence[Entry]
    ) -> None:
        for entry in entries:
            self._applied[replica.id] += 1
            if entry.index != self._applied[replica.id]:
                raise Violation(
                    "state-machine-safety",
                    f"replica {replica.id} applies entry {entry.index} where "
                    f"{self._applied[replica.id]} is next",
                )
            if entry.index <= self.committed_index:
                if self._committed[entry.index] != (entry.index, entry.term):
                    raise Violation(
                        "state-machine-safety",
                        f"replica {replica.id} applies {entry.id}, "
                        f"but {self._committed[entry.index]} is committed",
                    )
            elif entry.index == self.committed_index + 1:
                self._committed.append(entry.id)
                self.committed_index = entry.index
                if entry.time_us < self._time_us:
                    raise Violation(
                        "monotony", f"replicated time runs backwards at {entry.id}: {entry.time_us}"
                    )
                self._time_us = entry.time_us
                if entry.kind == EntryKind.CONFIGURATION:
                    self.committed_configuration = decode_configuration(entry.data)
            else:
                raise Violation(
                    "state-machine-safety",
                    f"replica {replica.id} applies {entry.id} after {self.committed_index}",
                )
            if mirror.term(entry.index) != entry.term:
                told = f"replica {replica.id} applies {entry.id}, which is not in its log"
                raise Violation("log-matching", told)

    def _check_monotonicity(self, replica: RaftReplica) -> None:
        id, term, commit = replica.id, replica.term, replica.commit
        if term < self._terms[id]:
            told = f"replica {id} falls from term {self._terms[id]} to {term}"
            raise Violation("monotony", told)
        if term not in self._campaigned:
            told = f"replica {id} enters term {term} without a candidate"
            raise Violation("campaigns", told)
        if commit < self._commit[id]:
            told = f"replica {id}'s commit falls from {self._commit[id]} to {commit}"
            raise Violation("monotony", told)
        self._terms[id], self._commit[id] = term, commit
