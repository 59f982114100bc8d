"""Carries out rounds: injects faults, heals them after a while, and waits for the recovery.

Every injected fault is lifted, even after a cancellation, and every wait has a timeout.
"""

import asyncio
import contextlib
import time
from collections.abc import Iterator, Sequence

from raycons.errors import RayconsError
from raycons.lab.chaos.faults import Fault, is_healthy
from raycons.lab.chaos.kinds import KINDS, create_fault
from raycons.lab.chaos.schedule import PlannedFault, Round
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.selftest.chaos.report import FaultRound
from raycons.selftest.chaos.timeline import Timeline

INJECT_TIMEOUT_S = 90.0  # enough for adding a member
HEAL_TIMEOUT_S = 90.0
RECOVERY_TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.1


class Nemesis:
    """Carries out rounds of faults on a cluster.

    Args:
        target: the cluster, with all members running.
        timeline: the acknowledged writes of the load.
        begin: the start of the run.
        size: the number of members.
    """

    def __init__(
        self, target: ClusterUnderTest, timeline: Timeline, *, begin: float, size: int
    ) -> None:
        self._target = target
        self._timeline = timeline
        self._begin = begin
        self._size = size

    async def run_round(self, planned: Round) -> FaultRound:
        """Carry out one round; returns after the recovery, or after its timeout."""
        notes: list[str] = []
        status = await self._target.status()
        victims: list[int] = []
        kinds: list[str] = []  # the faults that were injected; the report only notes the others
        taken: dict[int, list[str]] = {}
        injected: list[Fault] = []
        began = time.monotonic()
        try:
            for one in in_order(planned.faults):
                with _record_errors(notes, f"{one.kind} did not begin"):
                    made, victim = create_fault(one, self._target, status, taken)
                    taken.setdefault(victim, []).append(one.kind)
                    victims.append(victim)
                    kinds.append(one.kind)
                    injected.append(made)  # first, because a partial fault must be healed too
                    async with asyncio.timeout(INJECT_TIMEOUT_S):
                        await made.inject()
            begun = time.monotonic()
            await asyncio.sleep(planned.hold_s)
        finally:
            await self._heal_all(injected, notes)
        healed = time.monotonic()
        whole = await self._wait_until_healthy(notes)
        end = time.monotonic()
        await asyncio.sleep(planned.rest_s)
        measured = not notes and all(KINDS[kind].measured for kind in kinds)
        failover = self._timeline.failover_s(began, begun) if measured else None
        return FaultRound(
            kinds=tuple(kinds),
            victims=tuple(victims),
            at_leader=status.server in victims or any(KINDS[kind].hits_leader for kind in kinds),
            began_s=self._elapsed_s(began),
            healed_s=self._elapsed_s(healed),
            whole_s=self._elapsed_s(end) if whole else None,
            failover_ms=None if failover is None else round(failover * 1e3, 1),
            silence_ms=round(self._timeline.silence_s(began, end) * 1e3, 1),
            note="; ".join(notes),
        )

    async def _heal_all(self, injected: list[Fault], notes: list[str]) -> None:
        for made in reversed(injected):
            with _record_errors(notes, "a fault could not be healed"):
                async with asyncio.timeout(HEAL_TIMEOUT_S):
                    await made.heal()

    async def _wait_until_healthy(self, notes: list[str]) -> bool:
        if notes:
            await self._target.heal_members()  # a member may have missed the first request
        deadline = time.monotonic() + RECOVERY_TIMEOUT_S
        seen = ""
        while time.monotonic() < deadline:
            try:
                status = await self._target.status()
            except RayconsError as error:
                seen = str(error)
            else:
                states = ", ".join(f"{one.id} is {one.state}" for one in status.replicas)
                seen = f"member {status.server or 'unknown'} serves; {states}"
                if is_healthy(status, self._size):
                    seen = await self._target.gateway_error(status)
                    if not seen:
                        return True
            await asyncio.sleep(POLL_INTERVAL_S)
        notes.append(f"not recovered after {RECOVERY_TIMEOUT_S:g} s: {seen}")
        return False

    def _elapsed_s(self, at: float) -> float:
        return round(at - self._begin, 3)


def in_order(faults: Sequence[PlannedFault]) -> list[PlannedFault]:
    """Sort the faults: first those that need an answer of the member, because others may stop it.

    >>> planned = [PlannedFault("pause", True, 0.5), PlannedFault("deaf", True, 0.5)]
    >>> [one.kind for one in in_order(planned)]
    ['deaf', 'pause']
    """
    return sorted(faults, key=lambda one: "injection" not in KINDS[one.kind].needs)


@contextlib.contextmanager
def _record_errors(notes: list[str], what: str) -> Iterator[None]:
    import ray

    try:
        yield
    except (RayconsError, TimeoutError, ProcessLookupError, ValueError) as error:
        notes.append(f"{what}: {str(error) or type(error).__name__}")
    except ray.exceptions.RayError as error:
        notes.append(f"{what}: {type(error).__name__}")
