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

from typing import TYPE_CHECKING

from raycons.consensus.common.reads import LeaderReads
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import EntryKind
from raycons.consensus.quorum import Index

if TYPE_CHECKING:
    from raycons.consensus.paxos.multipaxos.leader import Leader


class PaxosReads(LeaderReads):
    """When a MultiPaxos leader may answer a read."""

    leader: Leader

    def read_index(self) -> Index:
        """The slot up to which commands may have been applied, and clients answered.

        With separate roles, replicas may learn that a slot is chosen before the leader does.
        """
        state = self.leader.state
        return self.leader.last_proposed if state.configuration.has_separate_roles else state.commit

    def knows_past(self) -> bool:
        """Whether this leader knows everything that earlier leaders may have got chosen.

        As far as it knows, slots up to `read_index` may be chosen. Another leader that got more
        chosen needed the acceptors of the next slot. So this leader must know these acceptors, to
        ask whether they follow another leader. They must also have promised its ballot, or an
        earlier leader may have continued with them.
        """
        leader, state = self.leader, self.leader.state
        following = self.read_index() + 1
        if following > state.commit + state.window:
            # If the slot after `commit` holds a configuration, an era begins at `following` once
            # that slot is chosen, and others may know this already.
            if state.log.open[state.commit + 1].entry.kind == EntryKind.CONFIGURATION:
                return False
        return state.commit >= leader.term_start and leader.campaign.covers(following)

    def lease_holds(self, now: float) -> bool:
        """Whether the promises of a quorum hold now, and this leader knows the past."""
        leader, state = self.leader, self.leader.state
        if not state.lease_s or leader.leases_ended or not self.knows_past():
            return False
        bound = {id for id, progress in leader.progress.items() if now < progress.promised_until}
        return state.chosen_by(bound | {state.id})  # a leader promises nothing to others

    def finish_rounds(self) -> None:
        """Answer the reads of all rounds that a quorum has confirmed."""
        state, progress = self.leader.state, self.leader.progress
        while self.in_flight:
            number = self.in_flight[0].number
            confirmed = {id for id, each in progress.items() if each.acked_round >= number}
            if not state.chosen_by(confirmed | {state.id}):
                return
            # With separate roles no peer is skipped: replicas answer clients, and learn from these
            # rounds what is chosen.
            others = [id for id in progress if id not in confirmed and state.duty is Duty.ALL]
            self.leader.rounds.recipients.confirmed(number, others)
            done = self.in_flight.popleft()
            self._answer(done.reads, done.read_at)

    def restart_rounds(self) -> None:
        """Ask again about the reads in flight: their quorum belonged to the previous era."""
        self.leader.rounds.recipients.include_all()
        self.waiting = [read for round in self.in_flight for read in round.reads] + self.waiting
        self.in_flight.clear()
