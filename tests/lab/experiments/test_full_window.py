"""MultiPaxos serves more writes per round trip than its window has slots."""

from typing import Any

import pytest

from raycons import Roles
from raycons.lab import Experiment
from raycons.runtime.cluster import settings

RTT_MS = 80
SECONDS = 1.2


def latencies_ms(protocol: str, **arguments: Any) -> Any:
    """Of the writes in the second half. An unfinished one counts if it is late."""
    arguments = {"rtt_ms": RTT_MS, "election_timeout_ms": 1000, "read_share": 0} | arguments
    with Experiment(protocol, **arguments) as x:
        x.run(SECONDS)
    assert x.check()
    writes = x.operations().query(f"kind == 'write' and {SECONDS / 2} < start_s < {SECONDS - 0.3}")
    assert writes.ok.all()
    return writes.latency_ms


@pytest.mark.slow
def test_the_default_roles_serve_1000_writes_per_second_over_a_long_distance() -> None:
    assert latencies_ms("multipaxos", roles=Roles(), rate=1000).max() < 1.1 * 2.5 * RTT_MS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("load", "round_trips"),
    [
        ({"clients": 1}, 1.15),
        ({"clients": 50}, 1.15),
        ({"clients": 1, "read_share": 0.2}, 1.15),
        ({"clients": 3, "roles": Roles()}, 1.35 * 2.5),
        ({"clients": 50, "roles": Roles()}, 1.2 * 2.5),
    ],
    ids=str,
)
def test_writes_share_entries_instead_of_queueing(
    monkeypatch: pytest.MonkeyPatch, load: dict[str, Any], round_trips: float
) -> None:
    monkeypatch.setattr(settings, "WINDOW", 24)  # for 300 entries per second, or half with proxies
    assert latencies_ms("multipaxos", rate=500, **load).max() < round_trips * RTT_MS


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "rate"), [("multipaxos", 1000), ("raft", 1500)])
def test_no_write_waits_while_there_are_enough_slots(protocol: str, rate: int) -> None:
    with Experiment(protocol, rtt_ms=RTT_MS, rate=rate, read_share=0) as x:
        before = len(x.operations()), x.logs()["index"].max()
        x.run(0.3)
    assert x.logs()["index"].max() - before[1] >= len(x.operations()) - before[0] - 1
