"""The decoder of header blocks, and above all its caches, against the library hpack."""

import hpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.features.etcd.server.frames import ProtocolViolation
from raycons.features.etcd.server.headers import HpackDecoder, encode, response_head, timeout_s

from .in_memory import block, fields

# Few values, so that blocks repeat; one of them looks like the start of the field of the timeout.
VALUES = st.sampled_from(["", "1", "22", "x" * 200, "\x10\x0cgrpc-timeout\x021S"])
TIMEOUTS = st.sampled_from(["1S", "2S", "999m", "4999872u", "12345678n"])
FIELD = st.tuples(st.sampled_from("ab"), VALUES) | st.tuples(st.just("grpc-timeout"), TIMEOUTS)
REQUEST = st.tuples(
    st.sampled_from(["/a", "/b"]),
    st.lists(st.tuples(FIELD, st.booleans()), max_size=3),  # and whether it is never indexed
    st.sampled_from([None] * 6 + [0, 100, 400, 4096]),  # a new size of the table
    st.integers(1, 3),  # repetitions, each with another timeout
)


@pytest.mark.slow
@settings(max_examples=120)
@given(st.lists(REQUEST, max_size=10), st.booleans())
def test_heads_agree_with_hpack_whatever_the_table_does(requests: list, huffman: bool) -> None:
    encoder, judge, decoder = hpack.Encoder(), hpack.Decoder(), HpackDecoder(16384)
    for path, more, table_size, repetitions in requests:
        if table_size is not None:
            encoder.header_table_size = table_size
        for turn in range(repetitions):
            sent = [
                (name, f"{turn}{value[1:]}" if name == "grpc-timeout" else value, never)
                for (name, value), never in more
            ]
            data = encoder.encode([*fields(path), *sent], huffman)
            expected = dict(reversed(judge.decode(data)[4:]))
            head, timeout = decoder.decode(data)
            assert hpack.Decoder().decode(b"\0\1t" + (timeout or b"\0")) == [
                ("t", expected.pop("grpc-timeout", ""))
            ]
            assert head is not None
            assert (head.path, head.fields) == (path, expected)


@pytest.mark.parametrize("timeout", [b"", encode(("grpc-timeout", "1S"))])
def test_the_same_bytes_mean_something_else_after_the_table_has_changed(timeout: bytes) -> None:
    decoder, newest = HpackDecoder(16384), block() + timeout + b"\xbe"
    for value in "12":
        decoder.decode(block() + b"\x40\x01a\x01" + value.encode())
        for _ in range(2):
            assert decoder.decode(newest)[0].fields["a"] == value
    decoder.decode(b"\x20" + block())
    with pytest.raises(ProtocolViolation, match="not valid HPACK"):
        decoder.decode(newest)


def test_the_first_of_two_timeouts_counts_also_when_it_comes_from_the_table() -> None:
    decoder = HpackDecoder(16384)
    decoder.decode(block() + b"\x40\x0cgrpc-timeout\x021S")
    for second in "2S", "3S":
        assert (
            timeout_s(decoder.decode(block() + b"\xbe" + encode(("grpc-timeout", second)))[1]) == 1
        )


def test_the_caches_are_bounded() -> None:
    decoder = HpackDecoder(16384)
    for number in range(300):
        decoder.decode(block() + encode(("trace", str(number))))
    assert 0 < len(decoder._whole) < 64


@pytest.mark.parametrize(
    "data",
    [b"\x80", b"\xbe", b"\xff" * 9, b"\0\5a", b"\0\1a", b"\0\x81\xff\0", b"\x82\x20", b"?\xe2\x1f"],
)
def test_what_hpack_refuses_is_refused(data: bytes) -> None:
    with pytest.raises(hpack.HPACKError):
        hpack.Decoder().decode(data)
    with pytest.raises(ProtocolViolation, match="not valid HPACK"):
        HpackDecoder(16384).decode(data)


@pytest.mark.parametrize(
    "malformed",
    [
        fields()[1:],
        fields(""),
        [(":path", "/b"), *fields()],
        [(":status", "200"), *fields()],
        [("a", "b"), *fields()],
        fields("/a", ("Upper", "case")),
        fields("/a", ("connection", "close")),
        fields("/a", ("a", "b\r\nc")),
    ],
)
def test_a_malformed_request_has_no_head(malformed: list[tuple[str, str]]) -> None:
    assert HpackDecoder(16384).decode(encode(*malformed))[0] is None


def test_every_unit_of_a_timeout_is_read() -> None:
    seconds = [timeout_s(b"\x022" + bytes([unit])) for unit in b"HMSmun"]
    assert seconds == [7200, 120, 2, 2e-3, 2e-6, 2e-9]


@pytest.mark.parametrize("status", [200, 429])
def test_hpack_reads_a_response(status: int) -> None:
    field = ("name", "v" * 300)
    assert hpack.Decoder().decode(response_head(status, field).block) == [
        (":status", str(status)),
        field,
    ]
