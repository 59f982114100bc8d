"""The drawn keys and operations follow their distributions."""

import numpy as np
import pytest

from raycons.lab.bench.suite.loads import ycsb
from raycons.lab.bench.suite.loads.ycsb import CORE_WORKLOADS, KINDS, OperationMix, draw

COUNT = 200_000


@pytest.fixture
def random() -> np.random.Generator:
    return np.random.default_rng(7)


@pytest.mark.parametrize("items", [1, 2, 3, 1000])
def test_ranks_follow_the_law_of_zipf(random: np.random.Generator, items: int) -> None:
    ranks = ycsb.zipfian(random, items, COUNT)
    shares = np.bincount(ranks, minlength=items) / COUNT
    law = np.arange(1, items + 1) ** -ycsb.EXPONENT / ycsb.zeta(items)
    assert len(shares) == items
    assert shares[:2] == pytest.approx(law[:2], rel=0.03)  # exact but for chance
    # The continuous curve behind the others is off by a tenth at first, and less over many.
    assert np.cumsum(shares) == pytest.approx(np.cumsum(law), abs=0.02)


def test_popular_records_are_scattered(random: np.random.Generator) -> None:
    records = ycsb.scrambled_zipfian(random, 1000, COUNT)
    assert (records.min() >= 0, records.max() < 1000) == (True, True)
    shares = np.bincount(records, minlength=1000) / COUNT
    popular = np.argsort(shares)[::-1]
    # One rank alone has this share of ten billion; others may share its record.
    assert 1 / ycsb.SCRAMBLED_ZETA < shares[popular[0]] < 1.2 / ycsb.SCRAMBLED_ZETA
    assert np.ptp(popular[:10]) > 100


def test_the_hash_is_fnv() -> None:
    # An independent way to the same value: Python's integers, which do not wrap by themselves.
    expected = 0xCBF29CE484222325
    for byte in (123_456_789_012).to_bytes(8, "little"):
        expected = (expected ^ byte) * 0x100000001B3 % 2**64
    assert list(ycsb.fnv(np.array([123_456_789_012]))) == [expected]


def test_the_newest_are_read_most(random: np.random.Generator) -> None:
    newer = draw(random, CORE_WORKLOADS["d"], records=1000, count=COUNT).records
    assert np.bincount(newer).argmax() == 0
    assert np.median(newer) < 50


def test_uniform_keys_are_all_alike(random: np.random.Generator) -> None:
    mix = OperationMix(read=1.0, distribution="uniform")
    records = draw(random, mix, records=100, count=COUNT).records
    assert np.bincount(records, minlength=100) / COUNT == pytest.approx(0.01, rel=0.15)


@pytest.mark.parametrize("name", CORE_WORKLOADS)
def test_a_mix_has_its_shares(random: np.random.Generator, name: str) -> None:
    mix = CORE_WORKLOADS[name]
    draws = draw(random, mix, records=1000, count=COUNT)
    shares = np.bincount(draws.kinds, minlength=len(KINDS)) / COUNT
    assert shares == pytest.approx([getattr(mix, kind) for kind in KINDS], abs=0.01)
    assert (draws.scanned.min(), draws.scanned.max()) == (1, 100)
