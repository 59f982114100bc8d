"""The client core with a group that limits its frames in flight."""

from collections import deque
from typing import Any

import pytest

from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import MAX_SPACING_S, LeaderHint
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.coordination import RenewLeases

from .driver import FAR, Driver

LIMIT = 8
INTERVAL_S = 0.01  # between two full frames


@pytest.mark.parametrize("kind", ["renewal", "read"])
def test_a_stream_of_full_frames_holds_up_no_other_operation(kind: str) -> None:
    driver = Driver(ClientSettings(max_frame_operations=2))
    driver.open()
    driver.receive(1, LeaderHint(1, 1, (), VERSION, max_frames=LIMIT))
    in_flight: deque[tuple[int, Any]] = deque()

    def write_a_full_frame() -> None:
        driver.put(f"a{driver.now}")
        in_flight.extend(driver.frame_of(driver.put(f"b{driver.now}")))
        if len(in_flight) > 2 * LIMIT:
            driver.answer(*in_flight.popleft())

    for _ in range(4 * LIMIT):
        write_a_full_frame()
        driver.tick(INTERVAL_S)
    if kind == "renewal":
        other = driver.core.submit(RenewLeases((1,)), FAR, lambda _: None)
    else:
        other = driver.get("read")
        driver.put("the start of the next frame")
    for _ in range(round(MAX_SPACING_S / INTERVAL_S) + 1):
        write_a_full_frame()
        driver.tick(INTERVAL_S)
    assert other.call is not None
