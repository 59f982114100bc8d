"""With separate roles, writes resume soon after the leader loses all replicas."""

import pytest

from raycons import Roles
from raycons.lab import Experiment

TIMEOUT_S = 0.2


@pytest.mark.slow
@pytest.mark.parametrize("proxies", [0, 2])
@pytest.mark.parametrize("direction", ["to", "from", "both"])
@pytest.mark.parametrize("loses_standby", [False, True])
def test_writes_resume_within_ten_election_timeouts(
    proxies: int, direction: str, loses_standby: bool
) -> None:
    roles = Roles(proxies=proxies)
    with Experiment("multipaxos", roles=roles, rtt_ms=20, election_timeout_ms=1e3 * TIMEOUT_S) as x:
        x.run(0.1)
        leader, cut_s = x.leader, x.now
        standbys = {*x.members[:2]} - {leader} if loses_standby else ()
        for member in [*x.members[-3:], *standbys]:
            link = (member, leader) if direction == "from" else (leader, member)
            x.cut(*link, one_way=direction != "both")
        x.run(10 * TIMEOUT_S)
        assert len(x.operations().query(f"ok and start_s > {cut_s + TIMEOUT_S}"))
        assert x.leader != leader
    assert x.check()
