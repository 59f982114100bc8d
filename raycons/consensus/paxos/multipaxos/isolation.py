"""Isolation: with separate roles, a leader that no replica answers makes way for a standby.

Such a leader serves nobody, but the acceptors still hear it, so they elect no other. It cannot tell
whether its links have failed or all replicas are down, and in the second case it must stay. So a
standby proposer first has to show that it could do better:

    leader    --Heartbeat-->       everyone   `isolated`: no replica answers me
    standby   --Ask-->             everyone   ballot `PROBE`: do you hear me?       --AskReply-->
    standby   --Ask-->             acceptors  `volunteers`: a replica and a quorum have answered
    acceptor  --HeartbeatReply-->  leader     `volunteer`: that standby
    leader    --TimeoutNow-->      standby    and the leader steps down

The offer passes through the acceptors, because the leader may be cut off from the standby, too. The
standby then learns of the isolation when the acceptors refuse its pre-vote, and wins an ordinary
election after the leader has stepped down. A probe is an Ask because all releases answer that.
"""

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.multipaxos.messages import PROBE, Ask, AskReply
from raycons.consensus.paxos.multipaxos.state import PaxosState
from raycons.consensus.quorum import ReplicaId

ABSTENTION_TIMEOUTS = 3  # for the acceptors to miss the leader, and for the standby's next pre-vote


class Isolation:
    """What a leader, an acceptor or a standby knows about the leader's isolation."""

    def __init__(self, state: PaxosState) -> None:
        self._state = state
        self.isolated = False  # whether no replica answers the leader
        self.volunteer: ReplicaId = 0  # a standby that offers to replace that leader
        self._make_way_at = NEVER  # when this leader makes way for `volunteer`
        self._probed_at = -NEVER
        self._reached: set[ReplicaId] = set()  # the members that answered the last probe

    def forget_leader(self) -> None:
        """The next leader may reach the replicas."""
        self.isolated, self.volunteer = False, 0

    # --- the leader -------------------------------------------------------------------------------

    def make_way(self, leader: LeaderState, now: float) -> bool:
        """Once a heartbeat: step down if isolated and a standby offers; return whether it did."""
        state = self._state
        self.isolated = state.duty is Duty.PROPOSER and self._replicas_are_silent(leader, now)
        if not self.isolated:
            self.volunteer = 0
        if not self.volunteer or now < self._make_way_at:
            return False
        leader.step_down_for(self.volunteer, now, "no replica answers")
        abstention_s = state.lease_s + ABSTENTION_TIMEOUTS * state.settings.election_timeout_s
        state.timer.postpone_to(state.timer.deadline + abstention_s)
        return True

    def note_volunteer(self, standby: ReplicaId, now: float) -> None:
        """An acceptor reports an offer. A replica that has just restarted gets time to answer."""
        if not self.volunteer:
            self.volunteer = standby
            self._make_way_at = now + self._state.settings.election_timeout_s

    def _replicas_are_silent(self, leader: LeaderState, now: float) -> bool:
        timeout_s = self._state.settings.election_timeout_s
        # A replica ignores a new leader until its lease promise to the previous one has expired.
        since = now - timeout_s - max(timeout_s, self._state.lease_s)
        replicas = self._state.configuration.playing(Duty.REPLICA)
        return all(each.heard_at < since for id, each in leader.progress.items() if id in replicas)

    # --- acceptors and standbys -------------------------------------------------------------------

    def note_offer(self, standby: ReplicaId) -> None:
        """Keep a standby's offer for the answer to the leader's next heartbeat."""
        self.volunteer = standby

    def note_heartbeat(self, isolated: bool, now: float) -> None:
        """A heartbeat was answered. An acceptor reports each offer once, so none gets stale."""
        self.isolated, self.volunteer = isolated, 0
        if isolated and self._state.id in self._state.proposers():
            self.probe(now)

    def probe(self, now: float) -> None:
        """At most once per election timeout, test this standby's links."""
        state = self._state
        is_due = now >= self._probed_at + state.settings.election_timeout_s
        if is_due and not state.disk_is_silent(now):
            self._probed_at, self._reached = now, set()
            for peer in sorted({*state.electors(), *state.configuration.playing(Duty.REPLICA)}):
                state.outbox.send(peer, Ask(PROBE, now))

    def count_probe_answer(self, sender: ReplicaId, message: AskReply) -> None:
        """Volunteer once enough members have answered the last probe."""
        if message.asked_at == self._probed_at and not self._reaches_enough():
            self._reached.add(sender)
            if self._reaches_enough():
                for acceptor in self._state.electors():
                    self._state.outbox.send(acceptor, Ask(PROBE, volunteers=True))

    def _reaches_enough(self) -> bool:
        replicas = self._state.configuration.playing(Duty.REPLICA)
        return bool(replicas & self._reached) and self._state.could_serve(self._reached)
