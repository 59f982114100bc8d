"""Finds a call that stays blocked although its condition holds."""

from collections.abc import Sequence
from statistics import median
from typing import cast

from raycons.lab.experiments.calls import MethodCall
from raycons.lab.experiments.objects.order import Describe, Finding
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.state_machines.kv.objects import Call

MIN_BLOCKED_S = 1.0
LATENCIES = 20  # it must also be blocked for so many usual latencies


class BlockedWaiters:
    """Follows the conditions of the calls that still wait, through the last steps.

    A call is suspect only if the leader has served its client throughout that time.
    """

    def __init__(
        self,
        waiting: Sequence[MethodCall],
        calls: Sequence[MethodCall],
        now: float,
        describe: Describe,
    ) -> None:
        served = [it for it in calls if it.ok and (it.is_write or it.read_level == "linearizable")]
        latency_s = median([_end_s(it) - it.start_s for it in served] or [0.0])
        self._blocked_s = max(MIN_BLOCKED_S, LATENCIES * latency_s)
        self._since_s, self._describe = now - self._blocked_s, describe
        thirds = {(it.client, int(3 * (now - _end_s(it)) / self._blocked_s)) for it in served}
        self._suspects = [
            call
            for call in waiting
            if _end_s(call) < self._since_s and {(call.client, n) for n in range(3)} <= thirds
        ]
        self._is_watching = False

    def observe(self, plain: Instance, next_call: MethodCall | None) -> None:
        """See the state before this call; None: the last state."""
        self._is_watching |= next_call is None or _end_s(next_call) > self._since_s
        if self._is_watching and self._suspects:
            self._suspects = [call for call in self._suspects if holds(plain, call)]

    def check(self) -> None:
        """Raise Finding if a condition has held in all these states."""
        if self._suspects:
            raise Finding(
                "waiting",
                f"{self._describe(self._suspects[0])} still waits, although its condition has held "
                f"for at least {self._blocked_s:.1f} s. Members check a condition only after a "
                "call or a timer, so it must depend on nothing but the object and the arguments.",
            )


def holds(instance: Instance, call: MethodCall) -> bool:
    """Whether the condition of a call is true, and raises no exception."""
    with instance.checking_conditions():
        try:
            return instance.condition_of(cast(Call, call.request))()
        except Exception:  # noqa: BLE001  a user's class may raise anything
            return False


def _end_s(call: MethodCall) -> float:
    return call.start_s if call.end_s is None else call.end_s
