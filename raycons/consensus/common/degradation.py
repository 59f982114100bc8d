"""A leader with a stalled disk or lossy links makes way, unless the others are no better.

Followers report the duration of their syncs with each answer to a heartbeat. A leader whose sync
takes longer than `disk_stall_s` steps down if a quorum's disks are several times as fast.

A leader that loses messages to every quorum transfers its leadership. It cannot see the links
between the others, so the transfer is a trial. Heartbeats name the leader that began it. A
successor that loses messages too announces that the trial has failed, and hands back. No leader
begins another trial until one has been free of loss for a while.

A transfer ends the read leases of its term even if it fails, so a leader with leases retries.

Delay is no reason to make way, because users choose where the leader runs. Safety depends on
nothing in this module.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raycons.consensus.health import RECENT_LOSSES
from raycons.consensus.quorum import ReplicaId
from raycons.util.backoff import doubled

if TYPE_CHECKING:
    from raycons.consensus.common.leader import LeaderState

STALL_RATIO = 4.0  # of a stalled leader's sync to a peer's
LAG_RATIO = 1.5  # of a lagging leader's syncs to a quorum's
MIN_LAG_S = 0.002
LOSS_WINDOW_BEATS = 50  # a link is lossy with `RECENT_LOSSES` in this many heartbeat intervals
TRIAL_LOSSES = 3  # suffice for a successor, so that the same loss does not pass for a gain by luck
# With separate roles, no quorum hides a lost message, so less loss matters. But the leader has many
# links, and can judge them together.
WIDESPREAD_LOSS_BEATS = 8  # heartbeat intervals of a window with a loss on any link
CLEAN_SHARE = 0.75  # of the links, after a recovery
RECOVERY_WINDOWS = 2  # a lossy link is hardly ever lucky for this long
MAX_PAUSE_S = 60.0  # between two attempts to hand over
FAILED_TRIAL: ReplicaId = -1  # as `lossy_leader`; it names no replica, so none hands over


class Degradation:
    """A leader's comparison of itself with its peers."""

    def __init__(self, leader: LeaderState) -> None:
        self._leader = leader
        self._state = leader.state
        self._settings = leader.state.settings
        self._announced_after = 0  # the last round before this leader changed `lossy_leader`
        self._hand_back_to: ReplicaId = 0  # began the trial that this leader has failed
        self._has_tried = False  # to make way, in this term
        self._attempts = 0  # since it last changed `lossy_leader`

    # --- the disk ---------------------------------------------------------------------------------

    def disk_is_stalled(self, now: float) -> bool:
        """Whether this leader should step down because of its disk.

        The followers' disks still commit entries, so a short stall is no reason for an election.
        """
        stall_s, outbox = self._settings.disk_stall_s, self._state.outbox
        if outbox.running_sync_s(now) <= stall_s:
            return False
        faster = self._much_faster_peers(now)
        if faster.isdisjoint(self._leader.successors()):
            return False
        # A transfer may need this disk, for example during a change, so never wait for a hung one.
        hung_s = STALL_RATIO * max(stall_s, min(outbox.syncs.recent_s))
        return self._state.could_serve(faster) or outbox.running_sync_s(now) > hung_s

    def check_disk(self, now: float) -> None:
        """Once a heartbeat: compare this leader's disk with those of its followers."""
        leader, state, stall_s = self._leader, self._state, self._settings.disk_stall_s
        running_s = state.outbox.running_sync_s(now)
        if running_s > stall_s and now > leader.transfer_deadline + stall_s:
            # A successor may reach members that this leader does not.
            faster, unseen = self._much_faster_peers(now), {*leader.progress} - self._live(now)
            able = faster.intersection(leader.successors())
            if able and state.could_serve(faster | unseen):
                self._make_way(min(able), now)
        # A single sync may look slow only because this process was busy.
        overdue_s = running_s - self._settings.heartbeat_interval_s
        own_s = max(min(state.outbox.syncs.recent_s), overdue_s)
        state.note_disk_lag(own_s > MIN_LAG_S and self._others_commit_sooner(own_s, now))

    def _others_commit_sooner(self, own_s: float, now: float) -> bool:
        progress = self._leader.progress
        faster = {id for id in self._live(now) if LAG_RATIO * progress[id].health.sync_s < own_s}
        return self._state.can_commit_with(faster)

    def _much_faster_peers(self, now: float) -> set[ReplicaId]:
        faster = set()
        for id in self._live(now):
            progress = self._leader.progress[id]
            # Compare as of the peer's report: its disk may have stalled since, too.
            asked_at = self._leader.rounds.sent_at(progress.acked_round)
            limit_s = max(self._settings.disk_stall_s / 2, STALL_RATIO * progress.health.sync_s)
            if asked_at is not None and self._state.outbox.running_sync_s(asked_at) > limit_s:
                faster.add(id)
        return faster

    # --- the links --------------------------------------------------------------------------------

    def check_links(self, now: float) -> None:
        """Once a heartbeat: hand over if every quorum needs a lossy link."""
        leader, state = self._leader, self._state
        has_led_long = now > leader.elected_at + self._loss_window_s()
        if state.lossy_leader and has_led_long and self._links_recovered(now):
            state.note_lossy_leader(0)
        lossy = self._lossy_peers(RECENT_LOSSES, now)
        if state.lossy_leader in (0, state.id) and self._loss_hurts(lossy, now):
            if not state.lossy_leader:
                self._announce(state.id)
            self._try_handover(lossy, now)
        elif self._trial_has_failed(now):
            self._hand_back_to = state.lossy_leader
            self._announce(FAILED_TRIAL)
        elif self._must_hand_back(now):
            self._try_handover(lossy, now, to=self._hand_back_to)
        elif leader.leases_ended and self._has_tried and state.configuration.lease_s:
            self._try_handover(lossy, now)

    def _announce(self, lossy_leader: ReplicaId) -> None:
        """Let the next heartbeats carry a new state of the trial."""
        self._state.note_lossy_leader(lossy_leader)
        self._announced_after, self._attempts = self._leader.rounds.newest, 0

    def _lossy_peers(self, losses: int, now: float) -> set[ReplicaId]:
        since, progress = now - self._loss_window_s(), self._leader.progress
        return {id for id, each in progress.items() if each.health.lost_at[-losses] > since}

    def _trial_has_failed(self, now: float) -> bool:
        """Whether this leader replaced a lossy one, and loses messages too."""
        is_successor = self._state.lossy_leader in self._leader.progress
        return is_successor and self._loss_hurts(self._lossy_peers(TRIAL_LOSSES, now), now)

    def _must_hand_back(self, now: float) -> bool:
        """Whether this leader failed its trial, and its predecessor can lead again."""
        id = self._hand_back_to
        return (
            self._state.lossy_leader == FAILED_TRIAL
            and id in self._live(now)
            and id in self._leader.successors()
            and self._can_take_over(id)
        )

    def _loss_hurts(self, lossy: set[ReplicaId], now: float) -> bool:
        """Whether this leader loses messages, and the others could do without it."""
        state = self._state
        is_widespread = state.configuration.has_separate_roles and self._is_loss_widespread(now)
        if not (lossy or is_widespread):
            return False
        live = self._live(now)
        is_hidden = not is_widespread and state.can_commit_with((live - lossy) | {state.id})
        return not is_hidden and state.could_serve(live)

    def _is_loss_widespread(self, now: float) -> bool:
        """Whether most links have lost heartbeats, on more occasions than a few outages explain."""
        since, interval_s = now - self._loss_window_s(), self._settings.heartbeat_interval_s
        links = [each.health.lost_at for each in self._leader.progress.values()]
        if 2 * sum(lost_at[-1] > since for lost_at in links) <= len(links):
            return False
        beats = {at // interval_s for lost_at in links for at in lost_at if at > since}
        return len(beats) >= WIDESPREAD_LOSS_BEATS

    def _links_recovered(self, now: float) -> bool:
        state, live = self._state, self._live(now)
        since = now - RECOVERY_WINDOWS * self._loss_window_s()
        clean = {id for id in live if self._leader.progress[id].health.lost_at[-1] < since}
        if state.configuration.has_separate_roles and len(clean) < CLEAN_SHARE * len(live):
            return False
        return state.can_commit_with(clean | {state.id})

    def _loss_window_s(self) -> float:
        return LOSS_WINDOW_BEATS * self._settings.heartbeat_interval_s

    # --- making way -------------------------------------------------------------------------------

    def _try_handover(self, lossy: set[ReplicaId], now: float, to: ReplicaId = 0) -> None:
        # The loss can make a transfer fail. Each one stops all writes, so back off.
        leader, attempts = self._leader, self._attempts
        pause_s = doubled(self._settings.heartbeat_interval_s, MAX_PAUSE_S, times=attempts)
        if leader.transferee or (attempts and now < leader.transfer_deadline + pause_s):
            return
        live, progress = self._live(now), leader.progress
        able = [id for id in leader.successors() if id in live and self._can_take_over(id)]
        if able and leader.settled():
            best = to or max(able, key=lambda id: (id not in lossy, leader.held(progress[id])))
            self._make_way(best, now)

    def _make_way(self, successor: ReplicaId, now: float) -> None:
        self._has_tried = True
        self._attempts += 1
        self._leader.transfer(successor, now)

    def _can_take_over(self, id: ReplicaId) -> bool:
        """Whether a successor has heard the state of the trial, and can store its vote in time."""
        progress = self._leader.progress[id]
        has_news = self._state.lossy_leader in (self._state.id, FAILED_TRIAL)
        has_heard = not has_news or progress.acked_round > self._announced_after
        return bool(has_heard and progress.health.sync_s < self._settings.election_timeout_s)

    def _live(self, now: float) -> set[ReplicaId]:
        since = now - 2 * self._settings.election_timeout_s
        return {id for id, progress in self._leader.progress.items() if progress.heard_at >= since}
