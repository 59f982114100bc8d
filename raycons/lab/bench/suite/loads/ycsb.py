"""The keys and operations of YCSB, the usual benchmark for key-value stores.

See Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010), section 4. The popularity
of keys follows Zipf's law with the exponent 0.99, drawn as in Gray et al., "Quickly Generating
Billion-Record Synthetic Databases" (1994), figure 6. All operations are drawn before the
measurement.
"""

from collections.abc import Callable
from typing import Literal, NamedTuple

import msgspec
import numpy as np
import numpy.typing as npt

Distribution = Literal["uniform", "zipfian", "latest"]
Integers = npt.NDArray[np.int64]

EXPONENT = 0.99
MAX_SCAN_RECORDS = 100

# The scrambled distribution always has this many items, and maps them to records by a hash. So
# popular records stay as popular when records are added.
SCRAMBLED_ITEMS = 10_000_000_000
SCRAMBLED_ZETA = 26.46902820178302  # `zeta(SCRAMBLED_ITEMS)`, which takes minutes to compute

FNV_OFFSET_BASIS = 0xCBF29CE484222325
FNV_PRIME = 1099511628211


class OperationMix(msgspec.Struct, frozen=True, kw_only=True):
    """The shares of the operations, which add up to 1, and the distribution of their keys."""

    read: float = 0.0
    update: float = 0.0
    insert: float = 0.0
    scan: float = 0.0  # reads 1 to 100 records from a key on
    read_modify_write: float = 0.0
    lock: float = 0.0  # acquires and releases an uncontended lock; not in YCSB
    distribution: Distribution = "zipfian"


# Table 2 of the paper, and workload F of the published program.
CORE_WORKLOADS = {
    "a": OperationMix(read=0.5, update=0.5),
    "b": OperationMix(read=0.95, update=0.05),
    "c": OperationMix(read=1.0),
    "d": OperationMix(read=0.95, insert=0.05, distribution="latest"),
    "e": OperationMix(scan=0.95, insert=0.05),
    "f": OperationMix(read=0.5, read_modify_write=0.5),
}
KINDS = ("read", "update", "insert", "scan", "read_modify_write", "lock")


class OperationSequence(NamedTuple):
    """Drawn operations, in order: three arrays of the same length."""

    kinds: Integers  # indices of `KINDS`
    # The number of the record; with the distribution "latest", how many records are newer.
    records: Integers
    scanned: Integers  # how many records a scan reads


def draw(
    random: np.random.Generator, mix: OperationMix, *, records: int, count: int
) -> OperationSequence:
    """Draw `count` operations on `records` records."""
    shares = [getattr(mix, kind) for kind in KINDS]
    return OperationSequence(
        random.choice(len(KINDS), size=count, p=shares),
        _DISTRIBUTIONS[mix.distribution](random, records, count),
        random.integers(1, MAX_SCAN_RECORDS, size=count, endpoint=True),
    )


def zeta(items: int) -> float:
    """The sum of the popularities 1 / rank ** 0.99 of this many items.

    >>> round(zeta(2), 3)
    1.503
    """
    return float(np.sum(np.arange(1, items + 1, dtype=np.float64) ** -EXPONENT))


def zipfian(
    random: np.random.Generator, items: int, count: int, zeta_of_items: float | None = None
) -> Integers:
    """Ranks from 0, the most popular, to `items` - 1."""
    if items < 3:  # the formula would divide by zero
        shares = np.arange(1, items + 1, dtype=np.float64) ** -EXPONENT
        few: Integers = random.choice(items, size=count, p=shares / shares.sum())
        return few
    zeta_n = zeta(items) if zeta_of_items is None else zeta_of_items
    alpha = 1.0 / (1.0 - EXPONENT)
    eta = (1.0 - (2.0 / items) ** (1.0 - EXPONENT)) / (1.0 - zeta(2) / zeta_n)
    drawn = random.random(count)
    ranks: Integers = (items * (eta * drawn - eta + 1.0) ** alpha).astype(np.int64)
    # The first two are exact, the others come from a continuous curve.
    ranks[drawn * zeta_n < zeta(2)] = 1
    ranks[drawn * zeta_n < 1.0] = 0
    return ranks.clip(max=items - 1)


def scrambled_zipfian(random: np.random.Generator, records: int, count: int) -> Integers:
    """Record numbers by Zipf's law, with the popular ones spread over all records."""
    ranks = zipfian(random, SCRAMBLED_ITEMS, count, SCRAMBLED_ZETA)
    return (fnv(ranks) % np.uint64(records)).astype(np.int64)


def fnv(values: Integers) -> npt.NDArray[np.uint64]:
    """The 64-bit FNV-1a hash of each value's eight bytes, in little-endian order."""
    rest = values.astype(np.uint64)
    hashes = np.full(values.shape, FNV_OFFSET_BASIS, dtype=np.uint64)
    for _ in range(8):
        hashes = (hashes ^ (rest & np.uint64(0xFF))) * np.uint64(FNV_PRIME)
        rest = rest >> np.uint64(8)
    return hashes


def _uniform(random: np.random.Generator, records: int, count: int) -> Integers:
    return random.integers(records, size=count)


_DISTRIBUTIONS: dict[Distribution, Callable[[np.random.Generator, int, int], Integers]] = {
    "uniform": _uniform,
    "zipfian": scrambled_zipfian,
    "latest": zipfian,
}
