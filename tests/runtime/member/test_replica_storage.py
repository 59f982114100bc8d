"""A group's records in the store, without a replica and an engine."""

import pytest

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import Entry, EntryId, Persist
from raycons.runtime.member.storage.layout import bootstrap, restore
from raycons.runtime.member.storage.log_size import NeededLog
from raycons.runtime.member.storage.raft_storage import RaftStorage
from raycons.runtime.state_machines.contract import Table

from .harness import GROUP, RecordingStore

ALL = NeededLog(10**9)  # no follower needs anything


def storage(limit_bytes: int, id: int = 1) -> RaftStorage:
    store = RecordingStore()
    bootstrap(store, GROUP, id, 100 + id, Configuration((Peer(id, 100 + id, Role.VOTER),), id + 1))
    return RaftStorage(store, GROUP, MemberSettings(log_limit_bytes=limit_bytes))


def log_and_apply(storage: RaftStorage, number: int, index: int) -> None:
    entry = Entry(index, 1, 1, 0, 1, index, bytes(100))
    starts = [(1, 1)] if storage.log.append(entry) else []
    storage.persist(Persist(number, 0, [entry], starts, None))
    storage.state.put(Table.CURRENT, b"key", b"%d" % index)
    storage.state.end_entry(index, 1)


@pytest.mark.parametrize(("term", "starts"), [(5, []), (7, [(2, 7)])])
def test_a_replaced_tail_leaves_neither_entries_nor_terms_in_the_store(
    term: int, starts: list[tuple[int, int]]
) -> None:
    book = storage(limit_bytes=500)
    first, *tail = (Entry(*id, 1, 0, 1, 0, b"old") for id in ((1, 5), (2, 6), (3, 6)))
    book.persist(Persist(1, 0, [first, *tail], [(1, 5), (2, 6)], None))
    replacement = Entry(2, term, 1, 0, 1, 0, b"new")
    book.persist(Persist(2, 2, [replacement], starts, None))
    found = restore(book._store, GROUP)
    assert (found.tail, found.terms) == ([first, replacement], [(1, 5), *starts])


def test_a_new_term_keeps_the_earlier_ones_in_the_store() -> None:
    book = storage(limit_bytes=500)
    for index, term in enumerate((1, 1, 2, 3), 1):
        entry = Entry(index, term, 1, 0, 1, 0, b"")
        starts = [(index, term)] if book.log.append(entry) else []
        book.persist(Persist(index, 0, [entry], starts, None))
    assert restore(book._store, GROUP).terms == [(1, 1), (3, 2), (4, 3)]


def test_the_log_is_cut_only_where_the_state_is_durable() -> None:
    """A sync that was asked for before the state was written says nothing about the state."""
    book = storage(limit_bytes=500)
    for index in range(1, 9):
        log_and_apply(book, index, index)
    assert book.flush_chunk()
    assert book.durable(8, ALL) is None, "write 8 went before the state"
    log_and_apply(book, 9, 9)
    assert book.durable(8, ALL) is None
    assert book.durable(9, ALL) == 8, "the state up to entry 8 went before write 9"
    assert book.log.base == (8, 1)


def test_a_state_written_while_a_sync_runs_waits_for_the_next() -> None:
    book = storage(limit_bytes=500)
    for index in range(1, 9):
        log_and_apply(book, index, index)
    assert book.flush_chunk()
    log_and_apply(book, 9, 9)  # its sync will cover the state up to 8
    for index in range(10, 20):
        log_and_apply(book, index, index)
    assert book.flush_chunk()  # up to 19, while write 9 is being synced
    for index in range(20, 30):
        log_and_apply(book, index, index)
    cut = book.durable(9, ALL)
    assert cut is not None and cut <= 8


def test_cutting_the_log_writes_nothing_that_is_only_in_memory() -> None:
    """The replica has cut its log and begun a term; the store still holds what was there before."""
    book = storage(limit_bytes=500)
    for index in range(1, 9):
        log_and_apply(book, index, index)
    assert book.flush_chunk()
    log_and_apply(book, 9, 9)
    log_and_apply(book, 10, 10)
    book.log.truncate(10)
    book.log.append(Entry(10, 7, 1, 0, 1, 10, b"of a later leader"))
    assert book.durable(10, ALL) == 8
    found = restore(book._store, GROUP)
    assert found.terms == [(9, 1)]
    assert found.last == 10


def test_the_log_keeps_about_half_of_its_limit() -> None:
    book = storage(limit_bytes=4000)
    for index in range(1, 200):
        log_and_apply(book, index, index)
        book.flush_chunk()
        book.durable(index, ALL)
        assert book.log_bytes < 5000
    assert book.log_bytes > 1500


def test_a_log_that_a_snapshot_replaces_is_not_cut() -> None:
    """The replica has taken the last piece; the order to install it comes with the next drain."""
    book = storage(limit_bytes=500)
    for index in range(1, 9):
        log_and_apply(book, index, index)
    assert book.flush_chunk()
    log_and_apply(book, 9, 9)
    book.log.reset(EntryId(50, 2), 0)
    assert book.durable(9, ALL) is None
    assert book.log.base == (50, 2)


def test_three_replicas_fill_their_chunks_at_different_entries() -> None:
    full = []
    for id in (1, 2, 3):
        book = storage(limit_bytes=500, id=id)
        index = 0
        while not book.state.full_chunks:
            index += 1
            for key in range(100):
                book.state.put(Table.CURRENT, b"%d %d" % (index, key), b"")
            book.state.end_entry(index, 1)
        full.append(index)
    assert len(set(full)) == 3, full
    assert max(full) < 1.5 * min(full)
