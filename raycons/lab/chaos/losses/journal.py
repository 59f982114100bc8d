"""What a job was told before each loss, and the proofs that the cluster kept its promises.

The last second before a loss may be missing afterwards, so an answer alone proves nothing. It is
noted a second time, as confirmed, when a `sync` has returned that began after it.
"""

import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from raycons.lab.chaos.proofs import Proof, finished_once
from raycons.util import thread_locks


class Kind(StrEnum):
    """What a line of the journal records."""

    CALL = "call"  # of the map's function
    RESULT = "result"  # of a unit: its number, and the random value of that call
    PUT = "put"  # of an item, before it is sent
    TICKET = "ticket"  # the item, and its id
    RECEIPT = "receipt"  # the item, and the key that was written with its end
    WRITE = "write"  # a key, and its revision
    TOKEN = "token"  # of the lock


class Note(NamedTuple):
    """A line of the journal."""

    kind: Kind
    subject: int
    value: str = "-"
    confirmed: bool = False


class Outcome(NamedTuple):
    """What the cluster holds when the job has finished."""

    results: Sequence[tuple[int, str]]  # of the map, in order
    receipts: Mapping[str, int]  # the items, by key
    writes: Mapping[int, int]  # the revisions, by key


def append(file: Path, *notes: Note) -> None:
    """Add lines to a journal. Any number of processes may do so at once."""
    text = "".join(f"{n.kind} {n.subject} {n.value} {n.confirmed:d}\n" for n in notes)
    descriptor = os.open(file, os.O_WRONLY | os.O_APPEND)
    try:
        # A kill can tear a write, so each begins on a line of its own.
        os.write(descriptor, f"\n{text}".encode())
    finally:
        os.close(descriptor)


def read(file: Path) -> list[Note]:
    """The whole lines of a journal."""
    rows = (row for row in map(str.split, file.read_text().splitlines()) if len(row) == 4)
    return [Note(Kind(kind), int(of), value, flag == "1") for kind, of, value, flag in rows]


class Journal:
    """Notes the answers that the threads of a job get."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lock = thread_locks.Lock()
        self._unconfirmed: list[Note] = []

    def note(self, kind: Kind, subject: int, value: object = "-") -> None:
        """Record an answer."""
        note = Note(kind, subject, str(value))
        append(self._file, note)
        with self._lock:
            self._unconfirmed.append(note)

    def confirm(self, sync: Callable[[], object]) -> None:
        """Call `sync`, and then confirm the answers that came before."""
        with self._lock:
            before, self._unconfirmed = self._unconfirmed, []
        sync()
        append(self._file, *(note._replace(confirmed=True) for note in before))


def repeated_calls(notes: Sequence[Note]) -> int:
    """How often the map's function ran for a unit for which it had run before."""
    calls = [note.subject for note in notes if note.kind is Kind.CALL]
    return len(calls) - len({*calls})


def one_result_each(notes: Sequence[Note], outcome: Outcome, units: int) -> Proof:
    """Whether the map is whole, and has each result that was confirmed."""
    claim = "each unit of the map has one result"
    if [number for number, _ in outcome.results] != [*range(units)]:
        return Proof(claim, False, f"{len(outcome.results):,} results for {units:,} units")
    confirmed = {(note.subject, note.value) for note in _confirmed(notes, Kind.RESULT)}
    if changed := confirmed - {*outcome.results}:
        return Proof(claim, False, f"{len(changed):,} changed, unit {min(changed)[0]} first")
    repeated = f"{repeated_calls(notes):,} calls were repeated"
    return Proof(claim, True, f"{units:,} units, {len(confirmed):,} confirmed before; {repeated}")


def other_proofs(notes: Sequence[Note], outcome: Outcome) -> list[Proof]:
    """The proofs about the queue, the keys and the lock."""
    sent = {note.subject for note in notes if note.kind is Kind.PUT}
    kept = {note.subject for note in _confirmed(notes, Kind.TICKET)}
    return [
        finished_once(outcome.receipts.values(), kept, sent),
        _nothing_missing(notes, outcome),
        _nothing_repeats(notes),
    ]


def _nothing_missing(notes: Sequence[Note], outcome: Outcome) -> Proof:
    claim = "nothing that sync confirmed is missing"
    writes, receipts = _confirmed(notes, Kind.WRITE), _confirmed(notes, Kind.RECEIPT)
    missing = [note for note in writes if outcome.writes.get(note.subject) != int(note.value)]
    missing += [note for note in receipts if outcome.receipts.get(note.value) != note.subject]
    if missing:
        first = missing[0]
        return Proof(claim, False, f"{len(missing):,} are, {first.kind} {first.subject} first")
    answered = {note.subject for note in notes if note.kind is Kind.WRITE}
    lost = f"{len(answered - outcome.writes.keys()):,} writes after the last sync were lost"
    return Proof(claim, True, f"{len(writes):,} writes, {len(receipts):,} finished items; {lost}")


def _nothing_repeats(notes: Sequence[Note]) -> Proof:
    """One thread gets all numbers of a kind, so they rise, also from those that were lost."""
    claim = "no token, ticket or revision repeats"
    counts: Counter[Kind] = Counter()
    for kind in (Kind.TOKEN, Kind.TICKET, Kind.WRITE):
        numbers = [int(note.value) for note in notes if note.kind is kind and not note.confirmed]
        counts[kind] = len(numbers)
        for before, after in pairwise(numbers):
            if after <= before:
                return Proof(claim, False, f"{kind} {after} came after {before}")
    return Proof(claim, True, ", ".join(f"{count:,} {kind}s" for kind, count in counts.items()))


def _confirmed(notes: Sequence[Note], kind: Kind) -> list[Note]:
    return [note for note in notes if note.confirmed and note.kind is kind]
