"""Raft's log in memory: what a leader and a follower do to it for each Append."""

from itertools import pairwise

from pytest_benchmark.fixture import BenchmarkFixture

from raycons.consensus.contract import Entry, EntryId, EntryKind
from raycons.consensus.raft.log import Log

ENTRIES, TERMS = 10_000, 100
DATA = b"v" * 100


class NoDisk:
    """All entries are in memory."""

    def read(self, first: int, last: int, max_bytes: int) -> list[Entry]:
        """See LogReader."""
        raise AssertionError(f"entries {first} to {last} were asked of the disk")


def entries(first: int, last: int) -> list[Entry]:
    """Entries of 100 bytes, with a new term after every hundredth."""
    span = ENTRIES // TERMS
    return [
        Entry(index, 1 + (index - 1) // span, EntryKind.COMMAND, 0, 1, index, DATA)
        for index in range(first, last + 1)
    ]


def log_of(held: list[Entry]) -> Log:
    """A log from its beginning."""
    log = Log(NoDisk(), EntryId(0, 0))
    for entry in held:
        log.append(entry)
    return log


def test_append_1_000_entries(benchmark: BenchmarkFixture) -> None:
    """One by one, to an empty log."""
    log = benchmark(log_of, entries(1, 1_000))
    assert log.last == (1_000, 10)


def test_replace_the_last_100_of_10_000_entries(benchmark: BenchmarkFixture) -> None:
    """A follower cuts off what a new leader does not have, and takes the leader's."""
    log, tail = log_of(entries(1, ENTRIES)), entries(ENTRIES - 99, ENTRIES)

    def replace() -> None:
        log.truncate(tail[0].index)
        for entry in tail:
            log.append(entry)

    benchmark(replace)
    assert log.last == (ENTRIES, TERMS)


def test_slice_64_of_10_000_entries(benchmark: BenchmarkFixture) -> None:
    """What the next Append to a follower carries."""
    log = log_of(entries(1, ENTRIES))
    assert benchmark(log.slice, 5_001, 5_064, 1_000_000) == entries(5_001, 5_064)


def test_find_1_000_terms_among_100(benchmark: BenchmarkFixture) -> None:
    """Whether the entry before an Append's is the leader's."""
    log, asked = log_of(entries(1, ENTRIES)), range(1, ENTRIES, 10)
    terms = benchmark(lambda: [log.term(index) for index in asked])
    assert len(terms) == 1_000
    assert all(earlier <= later for earlier, later in pairwise(terms))
