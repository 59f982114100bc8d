"""Linearizable reads without a slot of their own: by a quorum, and by leases on request.

Quorum reads: the leader notes the chosen prefix, and a quorum of phase 2 confirms that it has
promised no higher ballot. Such a quorum intersects every quorum of phase 1 of its era. So when the
heartbeat was sent, no other leader could have got more chosen. All waiting reads share one round. A
follower asks its leader for the slot and serves the read itself. The leader serves no read before
it knows everything that earlier leaders may have got chosen. With separate roles, other members may
learn before the leader that a new era has begun, and elect another leader in it. While that is
possible, the leader serves no reads either (`knows_past`).

Leases: with its answer to a heartbeat, each acceptor promises to grant no candidate a promise for a
while, on its own clock. The leader counts that time from when it *sent* the heartbeat, minus a
margin for clock drift, and answers at once while a quorum's lease promises hold. After a leader has
asked a replica to campaign, it serves no more lease reads.
"""

from __future__ import annotations

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER, EntryKind, ReadContext
from raycons.consensus.messages import ReadIndex, ReadIndexReply
from raycons.consensus.paxos.multipaxos.learning import Learning
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.reads import ReadRequests, Remote


class Reads(ReadRequests, Learning):
    """Serves linearizable reads."""

    # --- beginning --------------------------------------------------------------------------------

    def receive_read_index(self, sender: ReplicaId, message: ReadIndex, now: float) -> None:
        """A follower asks for a slot to read at."""
        if self.role == "leader":
            if not self.may_be_answered():
                # No slot is chosen yet, and the answer 0 would mean that this replica does not
                # lead. So get something chosen first, if only a no-op.
                self.next_slot = max(self.next_slot, 2)
                self.term_start = max(self.term_start, 1)
            self.note_serving(sender, now + self.settings.idle_after_s)
            self.confirmations.include_all()  # the follower learns from this round what is chosen
            self._read_as_leader(Remote(sender, message.context), now)
        else:
            self.reply(sender, ReadIndexReply(self.term, message.context, 0))

    def _read_as_leader(self, read: ReadContext | Remote, now: float) -> None:
        if self.lease_holds(now):
            self._ready([read], self.may_be_answered())
        else:
            self.waiting_reads.append(read)

    def knows_past(self) -> bool:
        """Whether this leader knows everything that earlier leaders may have got chosen.

        As far as it knows, slots up to `may_be_answered` may be chosen. Another leader that got
        more chosen needed the acceptors of the next slot. So this leader must know these acceptors,
        to ask whether they follow another leader. They must also have promised its ballot, or an
        earlier leader may have continued with them.
        """
        following = self.may_be_answered() + 1
        if following > self.commit + self.window:
            # If the slot after `commit` holds a configuration, an era begins at `following` once
            # that slot is chosen, and others may know this already.
            if self.log.open[self.commit + 1].entry.kind == EntryKind.CONFIGURATION:
                return False
        return self.commit >= self.term_start and self.era_at(following).prepares(self.promised_us)

    def lease_holds(self, now: float) -> bool:
        """Whether the promises of a quorum hold now, and this leader knows everything chosen before
        it.
        """
        if not self.lease_s or self.leases_ended or not self.knows_past():
            return False
        bound = {id for id, progress in self.progress.items() if now < progress.promised_until}
        return self.chosen_by(bound | {self.id})  # a leader promises nothing to others

    def read_index(self) -> Index | None:
        """See ReadRequests."""
        return self.may_be_answered() if self.knows_past() else None

    def ask_all_followers(self, now: float) -> None:
        """The peers asked in this round may never answer: ask the others too."""
        self.confirmations.include_all()
        self.confirmations.due = NEVER
        if self.rounds:
            self.send_heartbeats(now)

    # --- ending -----------------------------------------------------------------------------------

    def _finish_rounds(self, now: float) -> None:
        while self.rounds:
            number = self.rounds[0].number
            confirmed = {
                id for id, progress in self.progress.items() if progress.acked_round >= number
            }
            if not self.chosen_by(confirmed | {self.id}):
                return
            # With separate roles no peer is skipped: replicas answer clients, and learn from these
            # rounds what is chosen.
            others = [id for id in self.progress if id not in confirmed and self.duty is Duty.ALL]
            self.confirmations.confirmed(number, others)
            done = self.rounds.popleft()
            self._ready(done.reads, done.read_at)

    def eras_changed(self, now: float) -> None:
        """Ask again about reads in progress: their quorum belonged to the previous era."""
        super().eras_changed(now)
        self.confirmations.include_all()  # the peers asked so far may no longer be a quorum
        under_way = [read for round in self.rounds for read in round.reads]
        self.waiting_reads = under_way + self.waiting_reads
        self.rounds.clear()
