"""The greeting as a pure exchange: who is accepted, and what each side learns."""

import struct
from collections.abc import Callable

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, Greeting
from raycons.runtime.transport.handshake import (
    MAGIC,
    MAX_GREETING_BYTES,
    AdmissionCheck,
    Handshake,
    HandshakeRejected,
    RejectionReason,
    decode_greeting,
    encode_greeting,
)
from raycons.runtime.transport.versions import VersionRange

SECRET = b"k" * 32


def hello_of(id: int, **fields: object) -> Greeting:
    values: dict[str, object] = {
        "versions": SUPPORTED_VERSIONS,
        "cluster": "c",
        "id": id,
        "nonce": 5,
        "incarnation": 1,
        "opening": 9,
        "address": ("10.0.0.1", 7000),
    }
    return Greeting(**{**values, **fields})  # type: ignore[arg-type]


def welcome(_: Greeting) -> RejectionReason | None:
    return None


def sides(
    dialer_secret: bytes = SECRET,
    dialer_judge: AdmissionCheck = welcome,
    acceptor_judge: AdmissionCheck = welcome,
) -> tuple[Handshake, Handshake]:
    dialer = Handshake.dialing(hello_of(1), dialer_secret, dialer_judge)
    return dialer, Handshake.accepting(hello_of(2), SECRET, acceptor_judge)


def exchange(dialer: Handshake, acceptor: Handshake) -> list[bytes]:
    """Carry bytes to and fro until both are quiet; everything that the dialer said."""
    said = []
    while True:
        there = dialer.data_to_send()
        if there:
            said.append(there)
            acceptor.feed(there)
        back = acceptor.data_to_send()
        if back:
            dialer.feed(back)
        if not there and not back:
            return said


def test_two_holders_of_the_secret_learn_each_others_greeting() -> None:
    dialer, acceptor = sides()
    exchange(dialer, acceptor)
    assert dialer.peer == hello_of(2)
    assert acceptor.peer == hello_of(1)


def test_the_greeting_may_arrive_byte_by_byte_with_frames_right_behind() -> None:
    dialer, acceptor = sides()
    while dialer.peer is None:
        for byte in dialer.data_to_send():
            acceptor.feed(bytes([byte]))
        for byte in acceptor.data_to_send():
            dialer.feed(bytes([byte]))
    acceptor.feed(dialer.data_to_send() + b"first frame")
    assert acceptor.peer == hello_of(1)
    assert acceptor.trailing_bytes == b"first frame"


def test_a_stranger_is_recognised_and_gets_no_information() -> None:
    _, acceptor = sides()
    with pytest.raises(HandshakeRejected) as rejected:
        acceptor.feed(b"GET / HTTP/1.1\r\nHost: here\r\n\r\n")
    assert rejected.value.counter == "rejected_stranger"
    assert rejected.value.farewell == b""
    assert acceptor.data_to_send() == b""


def test_the_acceptor_is_silent_until_it_heard_a_hello() -> None:
    dialer, acceptor = sides()
    assert acceptor.data_to_send() == b""
    acceptor.feed(dialer.data_to_send()[:-1])
    assert acceptor.data_to_send() == b""


def test_a_wrong_secret_is_refused_before_the_acceptor_proved_anything() -> None:
    dialer, acceptor = sides(dialer_secret=b"w" * 32, acceptor_judge=not_called)
    acceptor.feed(dialer.data_to_send())
    dialer.feed(acceptor.data_to_send())
    with pytest.raises(HandshakeRejected) as rejected:
        acceptor.feed(dialer.data_to_send())
    assert rejected.value.counter == "rejected_secret"
    assert len(rejected.value.farewell) == 1  # no proof with it
    with pytest.raises(HandshakeRejected, match="a different secret"):
        dialer.feed(rejected.value.farewell)


def test_an_acceptor_without_the_secret_is_not_believed() -> None:
    dialer = Handshake.dialing(hello_of(1), SECRET, not_called)
    impostor = Handshake.accepting(hello_of(2), b"w" * 32, welcome)
    impostor.feed(dialer.data_to_send())
    dialer.feed(impostor.data_to_send())
    dialer.data_to_send()
    with pytest.raises(HandshakeRejected) as rejected:
        dialer.feed(b"\x00" + b"p" * 32)
    assert rejected.value.counter == "rejected_secret"


def not_called(_: Greeting) -> RejectionReason | None:
    raise AssertionError("judged before it proved itself")


def test_a_proof_sent_back_to_its_maker_is_refused() -> None:
    # Without the direction in the proof, a dialer's own proof would authenticate its reflection.
    dialer = Handshake.dialing(hello_of(1), SECRET, not_called)
    hello = dialer.data_to_send()
    dialer.feed(hello)
    proof = dialer.data_to_send()
    with pytest.raises(HandshakeRejected) as rejected:
        dialer.feed(b"\x00" + proof)
    assert rejected.value.counter == "rejected_secret"


def test_a_recorded_greeting_opens_no_second_connection() -> None:
    dialer, acceptor = sides()
    recording = exchange(dialer, acceptor)
    _, another = sides(acceptor_judge=not_called)
    hello, proof, _ = recording
    another.feed(hello)
    another.data_to_send()
    with pytest.raises(HandshakeRejected) as rejected:
        another.feed(proof)
    assert rejected.value.counter == "rejected_secret"
    assert another.peer is None


def test_a_greeting_changed_on_the_way_fails_the_proof() -> None:
    dialer, acceptor = sides(acceptor_judge=not_called)
    changed = dialer.data_to_send().replace(b"10.0.0.1", b"10.6.6.6")
    acceptor.feed(changed)
    dialer.feed(acceptor.data_to_send())
    with pytest.raises(HandshakeRejected) as rejected:
        acceptor.feed(dialer.data_to_send())
    assert rejected.value.counter == "rejected_secret"


@pytest.mark.parametrize("who", ["dialer", "acceptor"])
def test_a_refusal_reaches_the_other_side_with_its_reason(who: str) -> None:
    def refuse(_: Greeting) -> RejectionReason:
        return RejectionReason("rejected_admission", "removed at index 12")

    dialer, acceptor = sides(
        dialer_judge=refuse if who == "dialer" else welcome,
        acceptor_judge=refuse if who == "acceptor" else welcome,
    )
    with pytest.raises(HandshakeRejected) as rejected:
        exchange(dialer, acceptor)
    assert rejected.value.counter == "rejected_admission"
    other = acceptor if who == "dialer" else dialer
    with pytest.raises(HandshakeRejected, match="removed at index 12") as told:
        other.feed(rejected.value.farewell)
    assert told.value.counter == "refused_by_other"
    assert other.peer is None


def with_versions(dialer: VersionRange, acceptor: VersionRange) -> tuple[Handshake, Handshake]:
    return (
        Handshake.dialing(hello_of(1, versions=dialer), SECRET, welcome),
        Handshake.accepting(hello_of(2, versions=acceptor), SECRET, welcome),
    )


def test_ranges_that_overlap_get_in_and_learn_each_other() -> None:
    dialer, acceptor = with_versions(VersionRange(3, 5), VersionRange(5, 8))
    exchange(dialer, acceptor)
    assert acceptor.peer is not None
    assert acceptor.peer.versions == VersionRange(3, 5)
    assert dialer.peer is not None
    assert dialer.peer.versions == VersionRange(5, 8)


def test_ranges_that_do_not_overlap_are_named_on_both_sides() -> None:
    newer, acceptor = with_versions(VersionRange(6, 9), VersionRange(4, 5))
    with pytest.raises(
        HandshakeRejected, match=r"speaks protocol versions 6 to 9, this side .* 4 to 5"
    ) as no:
        acceptor.feed(newer.data_to_send())
    assert no.value.counter == "rejected_version"
    with pytest.raises(
        HandshakeRejected, match=r"speaks protocol versions 4 to 5, this side .* 6 to 9"
    ):
        newer.feed(no.value.farewell)


def test_a_greeting_that_contradicts_the_range_before_it_is_refused() -> None:
    dialer, acceptor = with_versions(VersionRange(4, 5), VersionRange(4, 5))
    hello = bytearray(dialer.data_to_send())
    hello[len(MAGIC)] = 3  # the oldest version of the prelude
    with pytest.raises(HandshakeRejected, match="announced protocol versions 3 to 5") as rejected:
        acceptor.feed(bytes(hello))
    assert rejected.value.counter == "rejected_malformed"


def test_a_greeting_of_a_later_release_may_say_more_at_its_end() -> None:
    told = msgspec.msgpack.decode(encode_greeting(hello_of(2)))
    assert decode_greeting(msgspec.msgpack.encode([*told, "news"])) == hello_of(2)


def test_an_oversize_greeting_is_refused_from_its_length_alone() -> None:
    _, acceptor = sides()
    with pytest.raises(HandshakeRejected) as rejected:
        acceptor.feed(MAGIC + struct.pack("<HHH", *SUPPORTED_VERSIONS, MAX_GREETING_BYTES + 1))
    assert rejected.value.counter == "rejected_oversize"


def test_a_greeting_that_is_none_is_refused() -> None:
    _, acceptor = sides()
    with pytest.raises(HandshakeRejected) as rejected:
        acceptor.feed(
            MAGIC + struct.pack("<HHH", *SUPPORTED_VERSIONS, 3) + b"\x93\x01\x02" + bytes(32)
        )
    assert rejected.value.counter == "rejected_malformed"


def acceptor_after_hello() -> Handshake:
    dialer, acceptor = sides(acceptor_judge=not_called)
    acceptor.feed(dialer.data_to_send())
    return acceptor


def dialer_after_hello() -> Handshake:
    dialer, acceptor = sides(dialer_judge=not_called)
    acceptor.feed(dialer.data_to_send())
    dialer.feed(acceptor.data_to_send())
    return dialer


@pytest.mark.slow
@pytest.mark.parametrize(
    "make", [lambda: sides()[0], lambda: sides()[1], acceptor_after_hello, dialer_after_hello]
)
@given(pieces=st.lists(st.binary(min_size=1, max_size=200), max_size=8))
def test_garbage_never_gets_in(make: Callable[[], Handshake], pieces: list[bytes]) -> None:
    handshake = make()
    try:
        for piece in pieces:
            handshake.feed(piece)
    except HandshakeRejected:
        pass
    assert handshake.peer is None


def test_a_greeting_begins_with_the_fields_of_the_released_versions() -> None:
    released = [[5, 5], "cluster", 1, 2, 3, 4, ["host", 7000], [8, 9]]
    greeting = msgspec.convert(released, Greeting)
    assert greeting.earlier == (8, 9)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(greeting))[: len(released)] == released
