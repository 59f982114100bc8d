"""A call has a limited size, and the streams of a channel take turns."""

from raycons.runtime.transport.fair_queue import CALL_BYTES, CALL_STREAMS, FairQueue

LARGE = bytes(CALL_BYTES)


def test_a_single_stream_leaves_in_one_call() -> None:
    queue = FairQueue()
    for frame in (LARGE, LARGE, b"end"):
        queue.put(frame)
    assert queue.take().data == LARGE + LARGE + b"end"
    assert not queue


def test_large_backlogs_take_turns_and_small_ones_overtake_them() -> None:
    queue = FairQueue()
    for stream, frame in [(1, LARGE), (2, LARGE), (2, b"stays in order"), (3, b"renewal")]:
        queue.put(frame, stream)
    assert [*queue.take().stream_bytes] == [1, 3]
    queue.put(LARGE, 1)
    assert [*queue.take().stream_bytes] == [2]
    assert [*queue.take().stream_bytes] == [1]


def test_a_call_has_a_limited_number_of_streams() -> None:
    queue = FairQueue()
    for stream in range(CALL_STREAMS + 1):
        queue.put(b"request", stream)
    assert [queue.take().frames for _ in range(2)] == [CALL_STREAMS, 1]
