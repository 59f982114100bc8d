"""The rare events that a campaign of registers should reach; see `simulation.rare_events`."""

from raycons.lab.simulation.scenario import DEGRADATIONS, FAULTS
from raycons.selftest.simulation.caspaxos.scenario import EXCLUDED_FAULTS
from raycons.selftest.simulation.nemesis.partitions import SHAPES

# Events that only seeds with low limits in bytes count.
BACKPRESSURE_EVENTS = (
    "sent TooLarge",
    "value window full",
    "acceptor requests deferred",
    "reads queued",
    "reads cut",
    "reads restarted",
)
EXPECTED_EVENTS: tuple[str, ...] = (
    *(f"fault {kind}" for kind in FAULTS | DEGRADATIONS if kind not in EXCLUDED_FAULTS),
    *(f"fault partition {shape}" for shape in SHAPES),
    "short rounds",
    "quick reads",
    "refused rounds",
    "collected",
    "collections given up",
    "erased",
    "configuration",
    "sent Elsewhere",
    "sent Inherit",
    "sent Outdated",
    *BACKPRESSURE_EVENTS,
    "order AddLearner done",
    "order RemoveReplica done",
    "order disks lost",
    "order records rotten",
    "impostor copy",
    "impostor stranger",
    "peer-refused",
    "StoreCorrupt",
    "StoreError",
    "StoreFull",
    "result Overloaded",
    "result OutcomeUnknown",
    "result SessionExpired",
    "result Unavailable",
)
