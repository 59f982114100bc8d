"""The proofs about locks and watches find a cluster that breaks its promises."""

import pytest

from raycons.selftest.chaos.coordination import LockWorkload, WatchEvent, check_watch
from raycons.verify import Operation

PAIRS = [WatchEvent(5, b"a", 1, False), WatchEvent(5, b"b", 1, True), WatchEvent(7, b"a", 2, False)]
WHOLE = [*PAIRS, WatchEvent(7, b"b", 2, True)]


@pytest.mark.parametrize(
    ("seen", "finding"),
    [
        (WHOLE, "2 transactions"),
        (PAIRS, "split or repeated"),
        ([*WHOLE, *WHOLE[2:]], "do not increase"),
        ([*WHOLE[2:], *WHOLE[:2]], "do not increase"),
        (WHOLE[2:], "1 changes were not delivered, starting with number 1"),
    ],
)
def test_a_watch_is_judged(seen: list[WatchEvent], finding: str) -> None:
    proof = check_watch(seen, {1: 5, 2: 7}, compacted=False)
    assert finding in proof.detail
    assert proof.holds == (seen == WHOLE)


@pytest.mark.parametrize(("returned", "holds"), [(3, True), (9, False), (None, True)])
def test_two_holders_at_a_time_are_found(returned: int | None, holds: bool) -> None:
    clients = LockWorkload(lambda: None, "", 0)  # type: ignore[arg-type, return-value]
    clients._locks = [
        Operation(1, "acquire", "held", 0, 1, 1, out=4),
        Operation(1, "release", "held", returned - 1 if returned else 2, returned, 1),
        Operation(2, "acquire", "held", 4, 5, 2, out=6),
    ]
    lock, seats, _ = clients.proofs()
    assert (lock.holds, seats.holds) == (holds, True)
