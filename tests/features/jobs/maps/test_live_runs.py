"""What a scheduler stores about the runs whose workers are silent."""

import msgspec

from raycons.features.jobs.maps.core.live_runs import UNHEARD_S, LiveRuns
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.core.runs import RunStart
from raycons.features.jobs.maps.storage.records import Throughput


def test_the_number_of_a_silent_run_may_exceed_64_bits() -> None:
    live, number = LiveRuns(), 1 << 70
    live.add(Run(number, 0, 1, {}))
    silent = live.unheard({number: RunStart(0.0, "host", 1)}, UNHEARD_S, 0.0)
    stored = msgspec.msgpack.encode(Throughput(silent=silent))
    [run] = msgspec.msgpack.decode(stored, type=Throughput).silent
    assert int(run.number) == number
