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

from raycons.backoff import doubled
from raycons.consensus.changes import ConfigurationChanges
from raycons.consensus.health import RECENT_LOSSES
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.reads import ReadRequests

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


class Degradation(ConfigurationChanges, ReadRequests):
    """The leader's comparison of itself with its peers."""

    def disk_is_stalled(self, now: float) -> bool:
        """Whether this leader should step down because of its disk."""
        stall_s = self.settings.disk_stall_s
        if self.running_sync_s(now) <= stall_s:
            return False
        faster = self._much_faster_peers(now)
        if faster.isdisjoint(self.successors()):
            return False
        # A transfer may need this disk, for example during a change, so never wait for a hung one.
        hung_s = STALL_RATIO * max(stall_s, min(self.syncs.recent_s))
        return self.could_serve(faster) or self.running_sync_s(now) > hung_s

    def check_disk(self, now: float) -> None:
        """Once a heartbeat: compare this leader's disk with those of its followers."""
        stall_s = self.settings.disk_stall_s
        if self.running_sync_s(now) > stall_s and now > self.transfer_deadline + stall_s:
            # A successor may reach members that this leader does not.
            faster, unseen = self._much_faster_peers(now), {*self.progress} - self._live_peers(now)
            able = faster.intersection(self.successors())
            if able and self.could_serve(faster | unseen):
                self._make_way(min(able), now)
        # A single sync may look slow only because this process was busy.
        overdue_s = self.running_sync_s(now) - self.settings.heartbeat_interval_s
        own_s = max(min(self.syncs.recent_s), overdue_s)
        self.disk_lags = own_s > MIN_LAG_S and self.can_commit_with(
            {
                it
                for it in self._live_peers(now)
                if LAG_RATIO * self.progress[it].health.sync_s < own_s
            }
        )

    def check_links(self, now: float) -> None:
        """Once a heartbeat: hand over if every quorum needs a lossy link."""
        window_s = self._loss_window_s()
        if self.lossy_leader and now > self.led_since + window_s and self._links_recovered(now):
            self.lossy_leader = 0
        lossy = self._lossy_peers(RECENT_LOSSES, now)
        if self.lossy_leader in (0, self.id) and self._loss_hurts(lossy, now):
            if not self.lossy_leader:
                self.lossy_leader, self.lossy_round, self.trials = self.id, self.round, 0
            self._try_handover(lossy, now)
        elif self._trial_has_failed(now):
            self.hand_back = self.term, self.lossy_leader
            self.lossy_leader, self.lossy_round, self.trials = FAILED_TRIAL, self.round, 0
        elif (predecessor := self._predecessor(now)) and self._can_take_over(predecessor):
            self._try_handover(lossy, now, to=predecessor)
        elif self.leases_ended and self.handover_term == self.term and self.configuration.lease_s:
            self._try_handover(lossy, now)

    def _lossy_peers(self, losses: int, now: float) -> set[ReplicaId]:
        since = now - self._loss_window_s()
        return {id for id, each in self.progress.items() if each.health.lost_at[-losses] > since}

    def _trial_has_failed(self, now: float) -> bool:
        """Whether this leader replaced a lossy one, and loses messages too."""
        is_successor = self.lossy_leader in self.progress
        return is_successor and self._loss_hurts(self._lossy_peers(TRIAL_LOSSES, now), now)

    def _predecessor(self, now: float) -> ReplicaId:
        """The live peer that this leader has to hand back to; 0: none."""
        term, id = self.hand_back
        is_due = self.lossy_leader == FAILED_TRIAL and term == self.term
        return id if is_due and id in self._live_peers(now) and id in self.successors() else 0

    def _loss_hurts(self, lossy: set[ReplicaId], now: float) -> bool:
        """Whether this leader loses messages, and the others could do without it."""
        is_widespread = self.configuration.has_separate_roles and self._is_loss_widespread(now)
        if not (lossy or is_widespread):
            return False
        live = self._live_peers(now)
        is_hidden = not is_widespread and self.can_commit_with((live - lossy) | {self.id})
        return not is_hidden and self.could_serve(live)

    def _is_loss_widespread(self, now: float) -> bool:
        """Whether most links have lost heartbeats, on more occasions than a few outages explain."""
        since, interval_s = now - self._loss_window_s(), self.settings.heartbeat_interval_s
        links = [each.health.lost_at for each in self.progress.values()]
        if 2 * sum(lost_at[-1] > since for lost_at in links) <= len(links):
            return False
        beats = {at // interval_s for lost_at in links for at in lost_at if at > since}
        return len(beats) >= WIDESPREAD_LOSS_BEATS

    def _try_handover(self, lossy: set[ReplicaId], now: float, to: ReplicaId = 0) -> None:
        # The loss can make a transfer fail. Each one stops all writes, so back off.
        trials = self.trials if self.handover_term == self.term else 0
        pause_s = doubled(self.settings.heartbeat_interval_s, MAX_PAUSE_S, times=trials)
        if self.transferee or (trials and now < self.transfer_deadline + pause_s):
            return
        live, progress = self._live_peers(now), self.progress
        able = [id for id in self.successors() if id in live and self._can_take_over(id)]
        if able and self.settled():
            best = to or max(able, key=lambda id: (id not in lossy, self.held(progress[id])))
            self._make_way(best, now)

    def _make_way(self, successor: ReplicaId, now: float) -> None:
        self.trials = self.trials + 1 if self.handover_term == self.term else 1
        self.handover_term = self.term
        self.transfer(successor, now)

    def _much_faster_peers(self, now: float) -> set[ReplicaId]:
        faster = set()
        for id in self._live_peers(now):
            progress = self.progress[id]
            # Compare as of the peer's report: its disk may have stalled since, too.
            asked_at = self._sent_at(progress.acked_round)
            limit_s = max(self.settings.disk_stall_s / 2, STALL_RATIO * progress.health.sync_s)
            if asked_at is not None and self.running_sync_s(asked_at) > limit_s:
                faster.add(id)
        return faster

    def _loss_window_s(self) -> float:
        return LOSS_WINDOW_BEATS * self.settings.heartbeat_interval_s

    def _links_recovered(self, now: float) -> bool:
        since = now - RECOVERY_WINDOWS * self._loss_window_s()
        live = self._live_peers(now)
        clean = {id for id in live if self.progress[id].health.lost_at[-1] < since}
        if self.configuration.has_separate_roles and len(clean) < CLEAN_SHARE * len(live):
            return False
        return self.can_commit_with(clean | {self.id})

    def _can_take_over(self, id: ReplicaId) -> bool:
        """Whether a successor has heard the state of the trial, and can store its vote in time."""
        progress = self.progress[id]
        has_news = self.lossy_leader in (self.id, FAILED_TRIAL)
        has_heard = not has_news or progress.acked_round > self.lossy_round
        return bool(has_heard and progress.health.sync_s < self.settings.election_timeout_s)

    def _live_peers(self, now: float) -> set[ReplicaId]:
        since = now - 2 * self.settings.election_timeout_s
        return {id for id, progress in self.progress.items() if progress.heard_at >= since}
