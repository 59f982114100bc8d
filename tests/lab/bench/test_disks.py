"""The warning about disks that are too slow for a measurement."""

import pytest
import uvloop

from raycons.config import RaftSettings
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster

# Shorter than any disk's sync; a lone member elects itself all the same.
HASTY = RaftSettings(election_timeout_s=2e-5, heartbeat_interval_s=1e-5)


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_a_bench_warns_of_slow_disks_once_and_names_tmpdir() -> None:
    async def start(shape: Shape) -> None:
        async with throwaway_cluster(shape):
            pass

    with pytest.warns(UserWarning, match="too long for elections .* set RAYCONS_HOME") as told:
        uvloop.run(start(Shape(replicas=1, raft=HASTY)))
    assert len(told) == 1
