"""Finds the step that cost a leader its role.

Most faults interrupt the clients at once. But a leader with a hung disk or a lossy link keeps
serving until it steps down, so other steps can lie between the cause and its effect.
"""

import enum
from collections.abc import Mapping, Sequence
from typing import Any

from raycons.config import RaftSettings
from raycons.lab.experiments.steps import Change, InjectedFault

MIN_HARMFUL_LOSS = 0.02  # a leader judges a link by its last 50 heartbeats


class Severity(enum.IntEnum):
    """How likely a step is to depose a leader that it hits."""

    MILD = 0
    LOSSY = 1
    SEVERE = 2


class CauseFinder:
    """Judges steps by the timeouts in an experiment's arguments."""

    def __init__(self, arguments: Mapping[str, Any]) -> None:
        raft, defaults = arguments.get("raft") or {}, RaftSettings()
        election_s = raft.get("election_timeout_s", defaults.election_timeout_s)
        if isinstance(ms := arguments.get("election_timeout_ms"), int | float):
            election_s = ms / 1e3
        disk_s = raft.get("disk_stall_s", defaults.disk_stall_s)
        self._timeouts_s = {"delay": election_s, "slow disk": disk_s}

    def find(
        self, faults: Sequence[InjectedFault], leader: str, served_s: float | None
    ) -> InjectedFault | None:
        """The cause among the steps of a leader's term.

        `served_s` is the start of the last operation that got through. Of equal steps, the cause is
        the first one after that time, or the last one if there were no operations.
        """
        if served_s is None:
            suspects = list(reversed(faults))
        else:
            suspects = [fault for fault in faults if fault.end_s >= served_s]
        suspects.sort(key=lambda it: (_hits(it.change, leader), self._severity(it)), reverse=True)
        if degradation := self._degradation(faults, leader):
            suspects.append(degradation)
        return min(suspects, key=lambda it: self._severity(it) is Severity.MILD, default=None)

    def _degradation(self, faults: Sequence[InjectedFault], leader: str) -> InjectedFault | None:
        """The leader's worst slow disk or lossy link, unless a later step may be the cause."""
        found: list[InjectedFault] = []
        for number, fault in enumerate(faults):
            change, severity, later = fault.change, self._severity(fault), faults[number + 1 :]
            is_gradual = change.action == "slow disk" or _is_lossy(change)
            if not (is_gradual and change.amount and _lasts(change, later, leader)):
                continue
            if not any(
                self._severity(it) > severity and _lasts(it.change, later[place + 1 :], leader)
                for place, it in enumerate(later)
            ):
                found.insert(0, fault)  # of equal ones, the last
        return max(found, key=lambda it: (self._severity(it), it.change.amount), default=None)

    def _severity(self, fault: InjectedFault) -> Severity:
        action, amount = fault.change.action, fault.change.amount
        if action in self._timeouts_s:  # a round trip has two delays, and a queued write two syncs
            return Severity.SEVERE if 2 * amount >= self._timeouts_s[action] else Severity.MILD
        if _is_lossy(fault.change):
            return Severity.LOSSY if amount >= MIN_HARMFUL_LOSS else Severity.MILD
        return Severity.MILD if action in ("heal", "restart", "resume", "add") else Severity.SEVERE


def _is_lossy(change: Change) -> bool:
    return change.action == "cut" and change.amount < 1


def _hits(change: Change, leader: str) -> bool:
    return change.names(leader) or change.action == "transfer to"


def _lasts(change: Change, later: Sequence[InjectedFault], leader: str) -> bool:
    """Whether a change still affects the leader after these steps."""
    # Any partition cuts some of the leader's links.
    left = {it for it in change.targets if leader in it or change.action == "partition"}
    for step in (fault.change for fault in later):
        if step.action == "heal":
            left = {it for it in left if step.members and not any(map(step.names, it))}
        elif step.action == change.action:
            left -= step.targets
    return bool(left)
