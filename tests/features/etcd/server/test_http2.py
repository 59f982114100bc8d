"""Calls of gRPC on a connection that keeps the rules, with h2 as the judge of the server."""

import asyncio

import h2.events
import pytest
from h2.settings import SettingCodes

from raycons.features.etcd.server.calls import TURN_MESSAGES
from raycons.features.etcd.server.contract import Code, Status
from raycons.features.etcd.server.exchange import CONGESTED_BYTES
from raycons.features.etcd.server.frames import DATA, END_HEADERS, END_STREAM, HEADERS, encode_frame
from raycons.features.etcd.server.streams import STREAM_WINDOW
from tests.work import counted_calls

from .fake_routes import CHAT, CRASH, DEADLINE_S, ECHO, FAIL, HOLD, ZEROS
from .in_memory import (
    GREETING,
    Client,
    InMemorySession,
    block,
    goaway_of,
    opening,
    parsed,
    prefixed,
    request,
)

DONE = (0, b"")


def test_padding_priority_continuation_and_trailers_change_nothing() -> None:
    client = Client(header_bytes=40_000)
    stream = client.open(ECHO, ("long", "~" * 15_000))
    urgent = client.open(ECHO, priority_weight=3, priority_depends_on=stream)
    client.h2.send_data(urgent, prefixed(b"now"), end_stream=True)
    client.h2.prioritize(stream + 10, weight=7)
    client.h2.send_data(stream, prefixed(b"hello")[:3], pad_length=200)
    client.h2.send_data(stream, prefixed(b"hello")[3:], pad_length=0)
    client.h2.send_headers(stream, [("late", "field")], end_stream=True)
    client.h2.ping(b"12345678")
    client.exchange_until_idle()
    assert (client.bodies[stream], client.status(stream)) == (prefixed(b"hello"), DONE)
    assert client.bodies[urgent] == prefixed(b"now")
    (pong,) = [each for each in client.events if isinstance(each, h2.events.PingAckReceived)]
    assert pong.ping_data == b"12345678"
    assert not client.resets


def test_a_client_may_shrink_its_table_of_headers_at_any_time() -> None:
    client = Client()
    chat = client.open(CHAT)
    client.send(chat, prefixed(b"a"))
    client.h2.update_settings({SettingCodes.HEADER_TABLE_SIZE: 0})
    client.send(chat, prefixed(b"b"), end=True)
    assert client.status(chat) == client.status(client.call(ECHO)) == DONE


def test_an_error_without_a_response_is_one_frame_with_an_escaped_text() -> None:
    client = Client()
    stream = client.call(FAIL, "5% ü\n".encode())
    assert client.status(stream) == (Code.NOT_FOUND, b"5%25 %C3%BC%0A")
    assert not any(isinstance(event, h2.events.TrailersReceived) for event in client.events)


def test_a_handler_that_crashes_is_logged_and_ends_only_its_call(
    caplog: pytest.LogCaptureFixture,
) -> None:
    client = Client()
    held = client.call(HOLD)
    assert client.status(client.call(CRASH))[0] == Code.INTERNAL
    assert "IndexError" in caplog.text
    client.held.get_nowait().reply(b"late")
    client.exchange_until_idle()
    assert client.bodies[held] == prefixed(b"late")


@pytest.mark.parametrize("body", [b"", b"\0\0", prefixed(b"ab")[:-1], prefixed(b"a", b"b")])
def test_a_handler_gets_exactly_one_whole_request_or_none(body: bytes) -> None:
    client = Client()
    stream = client.open()
    client.h2.send_data(stream, body, end_stream=True)
    client.exchange_until_idle()
    assert (client.status(stream)[0], client.seen) == (Code.INTERNAL, [])


def test_a_message_above_the_limit_is_refused_at_its_fifth_byte() -> None:
    client = Client(message_bytes=100)
    assert client.status(client.call(ECHO, bytes(100))) == DONE
    refusal = (Code.RESOURCE_EXHAUSTED, b"grpc: received message larger than max (101 vs. 100)")
    assert client.status(client.call(ECHO, bytes(101))) == refusal
    stream = client.open(CHAT)
    client.send(stream, (101).to_bytes(5))
    assert (client.status(stream), client.resets[stream]) == (refusal, "NO_ERROR")
    assert client.cancelled.qsize() == 1


def test_a_listener_that_raises_ends_its_call_after_the_responses_and_may_clean_up() -> None:
    client = Client()
    stream = client.open(CHAT)
    client.send(stream, prefixed(b"a", b"fail", b"b"))
    assert client.bodies[stream] == prefixed(b"a")
    assert client.status(stream) == (Code.ABORTED, b"as asked")
    assert (client.seen, client.cancelled.qsize()) == ([b"a", b"fail"], 1)


def test_a_call_ends_once() -> None:
    client = Client()
    answered, cancelled = client.call(HOLD), client.call(HOLD)
    first, second = client.held.get_nowait(), client.held.get_nowait()
    client.h2.reset_stream(cancelled)
    first.reply(b"a")
    client.exchange_until_idle()
    for call in first, second:
        call.reply(b"b")
        call.send(b"c")
        call.end(Status(Code.ABORTED))
    assert client.exchange() == b""
    assert (client.bodies[answered], client.status(answered)) == (prefixed(b"a"), DONE)
    client.session.close()
    assert list(client.cancelled.queue) == [second]


def test_a_stalled_stream_holds_up_no_other_and_ends_after_its_data() -> None:
    client = Client()
    client.stalled.add(1)
    stalled = client.call(ZEROS, b"300000")
    assert len(client.bodies[stalled]) == 65535
    assert client.bodies[client.call(ZEROS, b"1000000")] == prefixed(bytes(1_000_000))
    assert stalled not in client.ended
    client.h2.increment_flow_control_window(300_005 - 65535, stalled)
    client.exchange_until_idle()
    assert (client.bodies[stalled], client.status(stalled)) == (prefixed(bytes(300_000)), DONE)


def test_small_replies_obey_the_windows_of_their_stream_and_of_the_connection() -> None:
    client = Client()
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 3})
    client.exchange_until_idle()
    stream = client.call(ECHO, b"in threes")
    assert (client.bodies[stream], client.status(stream)) == (prefixed(b"in threes"), DONE)
    calls = b"".join(request(stream, ZEROS, b"10000") for stream in range(1, 21, 2))
    output = InMemorySession().exchange(GREETING + calls)
    assert sum(len(payload) for kind, _, _, payload in parsed(output) if kind == DATA) == 65535


def test_a_small_reply_overtakes_a_large_one() -> None:
    client = Client()
    large, small = client.call(HOLD), client.call(HOLD)
    client.held.get_nowait().reply(bytes(1_000_000))
    client.held.get_nowait().reply(b"small")
    client.exchange_until_idle()
    ends = [each.stream_id for each in client.events if isinstance(each, h2.events.StreamEnded)]
    assert ends == [small, large]


def test_settings_change_the_windows_of_open_streams_also_below_zero() -> None:
    client = Client()
    client.stalled.add(1)
    stream = client.call(ZEROS, b"100000")
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 65535 - 100})
    client.exchange_until_idle()
    client.h2.increment_flow_control_window(100, stream)
    client.exchange_until_idle()
    assert len(client.bodies[stream]) == 65535
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 65535 + 7})
    client.exchange_until_idle()
    assert len(client.bodies[stream]) == 65535 + 107


@pytest.mark.parametrize("relief", ["window", "socket", "cancellation"])
def test_a_call_is_congested_until_its_client_reads_or_leaves(relief: str) -> None:
    async def story() -> None:
        client = Client()
        stream = client.call(HOLD)
        call = client.held.get_nowait()
        client.stalled = set() if relief == "socket" else {stream}
        client.session.set_blocked(relief == "socket")
        sent = 0
        while not call.congested:
            call.send(bytes(995))
            sent += 1000
            assert sent <= CONGESTED_BYTES + 65535 + 1000
        drained = asyncio.create_task(call.drained())
        client.exchange_until_idle()
        await asyncio.sleep(0)
        assert not drained.done()
        if relief == "window":
            client.h2.increment_flow_control_window(sent, stream)
        elif relief == "cancellation":
            client.h2.reset_stream(stream)
        client.session.set_blocked(False)
        client.exchange_until_idle()
        await asyncio.wait_for(drained, DEADLINE_S)
        assert (len(client.bodies[stream]) == sent) == (relief != "cancellation")

    asyncio.run(story())


def test_a_paused_call_slows_its_client_and_no_other_call() -> None:
    client = Client()
    messages = [b"pause", *[bytes([number]) * 100_000 for number in range(15)]]
    data, stream = prefixed(*messages), client.open(CHAT)
    left = client.send(stream, data, end=True)
    assert (len(data) - left, client.seen) == (STREAM_WINDOW, [b"pause"])
    assert client.status(client.call(ZEROS, b"1")) == DONE
    client.held.get_nowait().resume()
    assert client.seen == [b"pause"]  # not from within `resume`
    client.exchange_until_idle()
    assert not client.send(stream, data[-left:], end=True)
    assert client.seen == [*messages, b"finished"]


def test_a_burst_of_requests_takes_several_turns_and_other_streams_go_on() -> None:
    wire, burst = InMemorySession(), [b"%d" % number for number in range(1500)]
    data = opening(1, CHAT) + encode_frame(DATA, END_STREAM, 1, prefixed(*burst))
    wire.session.receive(
        GREETING + data + opening(3, CHAT) + encode_frame(DATA, 0, 3, prefixed(b"other"))
    )
    assert wire.seen == [*burst[:TURN_MESSAGES], b"other"]
    wire.exchange()
    assert wire.seen[TURN_MESSAGES + 1 :] == [*burst[TURN_MESSAGES:], b"finished"]


@pytest.mark.slow
def test_the_window_of_the_connection_is_refilled() -> None:
    client = Client()
    for _ in range(9):
        assert client.status(client.call(FAIL, b" " * (2 << 20)))[0] == Code.NOT_FOUND


def test_a_deadline_ends_its_call_and_never_early() -> None:
    client = Client()
    client.call(ECHO, b"", ("grpc-timeout", "1n"))
    short, long, bad = (client.call(HOLD, b"", ("grpc-timeout", t)) for t in ("250m", "1M", "1x"))
    for now, ended in (10.0, {bad}), (10.24, {bad}), (10.25, {short, bad}), (69.0, {short, bad}):
        client.calls.expire(now)
        client.exchange_until_idle()
        assert client.ended - {1} == ended
    assert client.status(short) == (Code.DEADLINE_EXCEEDED, b"context deadline exceeded")
    assert client.cancelled.qsize() == 2
    client.h2.reset_stream(long)
    client.exchange_until_idle()
    assert not client.calls.deadlines


def test_closing_sends_the_replies_and_disowns_no_call() -> None:
    wire = InMemorySession()
    wire.exchange(GREETING + request(1, HOLD) + request(3, HOLD))
    wire.held.get_nowait().reply(b"committed")
    wire.session.close()
    output = wire.exchange(request(5))
    assert b"committed" in output
    assert goaway_of(output) == (3, "NO_ERROR")
    assert (wire.cancelled.qsize(), wire.seen) == (1, [])


def test_a_call_with_a_new_deadline_takes_few_steps() -> None:
    wire = InMemorySession()
    calls = [
        encode_frame(
            HEADERS, END_HEADERS, stream, block(ECHO, ("grpc-timeout", f"{stream}u"), ("a", "b"))
        )
        + encode_frame(DATA, END_STREAM, stream, prefixed(b"m"))
        for stream in range(1, 203, 2)
    ]
    wire.exchange(GREETING + calls[0])
    data = b"".join(calls[1:])
    with counted_calls() as steps:
        wire.exchange(data)
    assert len(wire.seen) == 101
    assert steps.count < 100 * 50
