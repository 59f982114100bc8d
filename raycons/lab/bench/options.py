"""The options of benchmarks, in a module that the command line can import without Ray."""

from typing import Literal

STORAGES = ("disk", "memory")
TRANSPORTS = ("tcp", "actor")
FAULTS = ("kill", "pause", "partition", "transfer", "node")
# The families of cases that profiles can have.
FAMILIES = ("throughput", "rate", "mix", "election", "failover", "growth", "watch", "map", "peer")
BackgroundLoad = Literal["waiters", "leases", "watches"]
PROCESSES: dict[BackgroundLoad, int] = {"waiters": 10, "leases": 100, "watches": 10}  # by crowd
PROFILES = ("smoke", "quick", "full")  # of `raycons.lab.bench.suite.profiles`
PEERS = (  # of `raycons.lab.bench.suite.peers.cases`
    "gateway",
    "etcd",
    "zookeeper",
    "redis",
    "pysyncobj",
    "pysyncobj-tuned",
    "pysyncobj-journal",
    "pysyncobj-journal-tuned",
    "actor",
    "bound",
)
TOLERANCE_PERCENT = 30.0  # a main metric may get this much worse before a comparison fails
