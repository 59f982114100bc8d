"""With default settings, a write takes one round trip at any distance and rate."""

from typing import Any

import pytest

from raycons import RaftSettings
from raycons.config import WITH_A_LOG
from raycons.lab import Experiment

pytestmark = pytest.mark.slow

LOCAL_MS = 2.0  # a little less than the p99 without any delay


def p99_ms(protocol: str, rtt_ms: float, rate: float, **arguments: Any) -> float:
    """Of the operations from the very start, for at least two round trips."""
    seconds = max(2 * rtt_ms / 1e3, 50 / rate)
    arguments = {"read_share": 0} | arguments
    with Experiment(protocol, rtt_ms=rtt_ms, rate=rate, **arguments) as x:
        x.run(seconds + 1.5 * rtt_ms / 1e3)
    latencies_ms = x.operations().query(f"0 <= start_s < {seconds}").latency_ms
    return float(latencies_ms.fillna(1e6).quantile(0.99))


@pytest.mark.parametrize("protocol", WITH_A_LOG)
@pytest.mark.parametrize(("rtt_ms", "rate"), [(20, 2000), (200, 100), (300, 2000)])
def test_a_distant_write_takes_one_round_trip(protocol: str, rtt_ms: int, rate: int) -> None:
    assert p99_ms(protocol, rtt_ms, rate) <= 1.1 * rtt_ms + LOCAL_MS


@pytest.mark.long
@pytest.mark.parametrize("protocol", WITH_A_LOG)
@pytest.mark.parametrize("clients", [1, 5, 20])
@pytest.mark.parametrize("rtt_ms", [20, 50, 100, 300])
@pytest.mark.parametrize("rate", [10, 100, 500, 2000])
def test_that_holds_over_the_whole_range(
    protocol: str, clients: int, rtt_ms: int, rate: int
) -> None:
    arguments = {"clients": clients, "election_timeout_ms": max(200, 5 * rtt_ms)}
    assert p99_ms(protocol, rtt_ms, rate, **arguments) <= 1.1 * rtt_ms + LOCAL_MS


@pytest.mark.parametrize("protocol", WITH_A_LOG)
def test_a_distant_read_takes_one_round_trip(protocol: str) -> None:
    assert p99_ms(protocol, 300, 500, read_share=1) <= 1.1 * 300


@pytest.mark.parametrize("protocol", WITH_A_LOG)
def test_writes_queue_for_a_fixed_window(protocol: str) -> None:
    assert p99_ms(protocol, 200, 100, raft=RaftSettings(max_inflight_messages=8)) > 300
