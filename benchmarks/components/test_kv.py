"""The key-value machine: what a committed command costs each replica, and a read the one asked."""

from collections.abc import Iterator
from itertools import count

import msgspec
import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Command, Machine
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import CompareAndSwap, Put, Range, Results, SwapDone
from raycons.runtime.state_machines.kv.coordination import Push
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    Executed,
    OpenSession,
    SessionAnswer,
)
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.memory import MemoryStore

FRAME = 128  # operations that a client sends together at most
VALUE = b"v" * 64
encode = msgspec.msgpack.encode


class Applied:
    """A machine over a member's state, fed as a member feeds it."""

    def __init__(self) -> None:
        self.state = WriteBehindState(MemoryStore(), 1, 1, header_key=b"header")
        self.index = 0

    def command(self, data: bytes) -> Command:
        """The next one; state that waits to be written behind is written before, untimed."""
        while self.state.full_chunks:
            self.state.flush_chunk(lambda index, term, time_us: b"")
        self.index += 1
        return Command(self.index, 1, self.index, 1, data)

    def apply(self, machine: Machine, command: Command) -> bytes:
        """What is timed."""
        answer = machine.apply(command)
        self.state.end_entry(command.index, command.term)
        return answer


def puts(first: int) -> tuple[Put, ...]:
    """A frame of puts of 64 bytes."""
    return tuple(Put(b"key-%08d" % n, VALUE) for n in range(first, first + FRAME))


@pytest.mark.parametrize("keys", ["new", "overwritten"])
def test_apply_128_puts(benchmark: BenchmarkFixture, keys: str, min_rounds: int) -> None:
    """A full frame of a busy client, of 64 bytes a value."""
    applied = Applied()
    machine = KeyValueMachine(applied.state)
    firsts = count(step=FRAME if keys == "new" else 0)
    answer = benchmark.pedantic(
        applied.apply,
        setup=lambda: ((machine, applied.command(encode(puts(next(firsts))))), {}),
        rounds=max(1_000, min_rounds),
    )
    assert len(msgspec.msgpack.decode(answer, type=Results)) == FRAME


@pytest.mark.parametrize("version", [4, 5])
def test_apply_128_puts_of_items(
    benchmark: BenchmarkFixture, version: int, min_rounds: int
) -> None:
    """From format 5 on, each item of a queue is stored with its time."""
    applied = Applied()
    machine = KeyValueMachine(applied.state)
    frame = encode((Push(b"queue/jobs", VALUE),) * FRAME)

    def command() -> Command:
        plain = applied.command(frame)
        return msgspec.structs.replace(plain, version=version, time_us=1_800_000_000_000_000)

    benchmark.pedantic(
        applied.apply, setup=lambda: ((machine, command()), {}), rounds=max(1_000, min_rounds)
    )


def test_apply_128_compare_and_swaps(benchmark: BenchmarkFixture, min_rounds: int) -> None:
    """Each reads what it replaces."""
    applied = Applied()
    machine = KeyValueMachine(applied.state)
    applied.apply(machine, applied.command(encode(puts(0))))
    swaps = encode(tuple(CompareAndSwap(put.key, VALUE, VALUE) for put in puts(0)))
    answer = benchmark.pedantic(
        applied.apply,
        setup=lambda: ((machine, applied.command(swaps)), {}),
        rounds=max(1_000, min_rounds),
    )
    results = msgspec.msgpack.decode(answer, type=Results)
    assert all(isinstance(result, SwapDone) and result.succeeded for result in results)


def test_apply_1_put_of_a_session(benchmark: BenchmarkFixture, min_rounds: int) -> None:
    """A lone write, its number remembered, so that it takes effect once."""
    applied = Applied()
    sessions = SessionTable(KeyValueMachine(applied.state), applied.state)
    applied.apply(sessions, applied.command(encode(OpenSession(b"n" * 16, 60.0))))
    body = msgspec.Raw(encode((Put(b"key", VALUE),)))

    def commands() -> Iterator[Command]:
        for number in count(1):
            # Eight are under way: each acknowledges the answer to the one eight before it.
            yield applied.command(encode(Execute(1, number, max(number - 8, 0), body)))

    source = commands()
    answer = benchmark.pedantic(
        applied.apply, setup=lambda: ((sessions, next(source)), {}), rounds=max(5_000, min_rounds)
    )
    assert isinstance(msgspec.msgpack.decode(answer, type=SessionAnswer), Executed)


def test_query_128_keys(benchmark: BenchmarkFixture) -> None:
    """A full frame of reads, each of one key as it is now."""
    applied = Applied()
    machine = KeyValueMachine(applied.state)
    applied.apply(machine, applied.command(encode(puts(0))))
    asked = encode(tuple(Range(put.key) for put in puts(0)))
    answer = benchmark(machine.query, asked)
    assert len(msgspec.msgpack.decode(answer, type=Results)) == FRAME
