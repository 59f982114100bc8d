"""The sizes at which a growing cluster is measured."""

from collections.abc import Iterator

from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case

FEW_KEYS = 1000  # for a long log with repeated writes of the same keys
VALUE_BYTES = 64

# The duration of a round without its writes, and the writes per second of a host with two cores.
ROUND_OVERHEAD_S = 20.0
WRITES_PER_SECOND = 40_000


class GrowthCase(PlannedCase, frozen=True, kw_only=True):
    """A cluster after a given number of writes."""

    keys: int
    entries: int  # each writes one key

    @property
    def round_s(self) -> float:
        """The approximate duration of a round."""
        return ROUND_OVERHEAD_S + self.entries / WRITES_PER_SECOND


def full() -> Iterator[GrowthCase]:
    """Cases with as many keys as writes, and with many writes of a few keys."""
    for keys in (1_000, 10_000, 100_000, 1_000_000):
        yield growth_case("keys", keys=keys, entries=keys)
    for entries in (10_000, 100_000, 1_000_000):
        yield growth_case("entries", keys=FEW_KEYS, entries=entries)


def growth_case(along: str, *, keys: int, entries: int) -> GrowthCase:
    """A case with the name of the number that grows: "keys" or "entries"."""
    number = {"keys": keys, "entries": entries}[along]
    case = Case(
        name=f"growth-{number}-{along}",
        family="growth",
        subject="raycons, Raft",
        parameters={along: number, "value_bytes": VALUE_BYTES},
        durable="synced to the disks of 2 of 3 replicas",
    )
    return GrowthCase(case=case, most_rounds=3, keys=keys, entries=entries)
