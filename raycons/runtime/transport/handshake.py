"""The greeting: both sides of a new connection authenticate each other, or close it.

    dialer   -> acceptor   HELLO     magic, versions, greeting, nonce
    acceptor -> dialer     HELLO     the same, its own
    dialer   -> acceptor   proof
    acceptor -> dialer     verdict, proof
    dialer   -> acceptor   verdict

A proof is an HMAC-SHA256, with the cluster's secret, of the sender's direction and both HELLOs. It
therefore covers both fresh nonces and both identities: a recorded proof is invalid on any other
connection, and a reflected one has the wrong direction. The acceptor answers a HELLO with its own,
and nothing more until the dialer has proved itself. Each side evaluates the other's greeting only
after its proof, and sends a reason for a refusal only after a proof.

The greeting authenticates the other end when the connection is made. It does not encrypt, and does
not stop an attacker who can alter packets; TLS does (see `tls.py`).

Pure: bytes in, bytes out. Deadlines are up to the caller.
"""

import hashlib
import hmac
import os
import struct
from collections.abc import Callable, Generator
from typing import NamedTuple

import msgspec

from raycons.runtime.transport.contract import Greeting
from raycons.runtime.transport.versions import VersionRange, common_version, mismatch_reason

MAGIC = b"raycons\x00"
MAX_GREETING_BYTES = 2048
MAX_REASON_BYTES = 1024
NONCE_BYTES = 32
PROOF_BYTES = hashlib.sha256().digest_size

# In every release: oldest and newest protocol version, length of the encoded greeting.
_VERSIONS_AND_LENGTH = struct.Struct("<HHH")
_REASON_LENGTH = struct.Struct("<H")
_DIALER, _ACCEPTOR = b"dialer", b"acceptor"
_WELCOME, _REFUSED, _WRONG_PROOF = b"\x00", b"\x01", b"\x02"

encode_greeting = msgspec.msgpack.Encoder().encode
decode_greeting = msgspec.msgpack.Decoder(Greeting).decode


class RejectionReason(NamedTuple):
    """Why an authenticated greeting is refused."""

    counter: str  # the counter to increment, see `counters.NAMES`
    reason: str  # sent to the other side


class HandshakeRejected(Exception):
    """The connection ends here; `farewell` may be sent before it is closed."""

    def __init__(self, counter: str, reason: str, farewell: bytes = b"") -> None:
        super().__init__(reason)
        self.counter = counter
        self.reason = reason
        self.farewell = farewell


AdmissionCheck = Callable[[Greeting], RejectionReason | None]
_Steps = Generator[int, bytes, Greeting]  # yields the number of bytes that it needs next


class Handshake:
    """One side of a greeting; created by `dialing` or `accepting`.

    Send `data_to_send()` after creating it and after each `feed`. The greeting is complete when
    `peer` is set; `trailing_bytes` then has the bytes that followed it.
    """

    def __init__(self, own: Greeting, secret: bytes, judge: AdmissionCheck) -> None:
        self.peer: Greeting | None = None
        self._versions = own.versions
        self._secret = secret
        self._judge = judge
        greeting = encode_greeting(own)
        if len(greeting) > MAX_GREETING_BYTES:
            raise ValueError(f"the greeting has {len(greeting)} bytes, limit {MAX_GREETING_BYTES}")
        self._prelude = MAGIC + _VERSIONS_AND_LENGTH.pack(*own.versions, len(greeting))
        self._hello = self._prelude + greeting + os.urandom(NONCE_BYTES)
        self._received = bytearray()
        self._outgoing = bytearray()
        self._steps: _Steps
        self._wanted = 0

    @classmethod
    def dialing(cls, own: Greeting, secret: bytes, judge: AdmissionCheck) -> Handshake:
        """The side that opened the connection; it sends first."""
        handshake = cls(own, secret, judge)
        handshake._begin(handshake._dial())
        return handshake

    @classmethod
    def accepting(cls, own: Greeting, secret: bytes, judge: AdmissionCheck) -> Handshake:
        """The side that accepted the connection; it is silent until it has received the magic."""
        handshake = cls(own, secret, judge)
        handshake._begin(handshake._accept())
        return handshake

    @property
    def trailing_bytes(self) -> bytes:
        """The bytes after the greeting."""
        return bytes(self._received)

    def data_to_send(self) -> bytes:
        outgoing = bytes(self._outgoing)
        self._outgoing.clear()
        return outgoing

    def feed(self, data: bytes) -> None:
        """Process bytes from the other side; raises HandshakeRejected."""
        received = self._received
        received += data
        # Every step needs a bounded number of bytes and runs as soon as they are here. So the
        # buffer never holds more than one step's bytes and the read that brought them.
        while self.peer is None and len(received) >= self._wanted:
            piece = bytes(received[: self._wanted])
            del received[: self._wanted]
            try:
                self._wanted = self._steps.send(piece)
            except StopIteration as end:
                self.peer = end.value

    def _begin(self, steps: _Steps) -> None:
        self._steps = steps
        self._wanted = next(steps)

    def _dial(self) -> _Steps:
        self._outgoing += self._hello
        their_hello, peer = yield from self._read_hello(farewell=b"")
        hellos = self._hello + their_hello
        self._outgoing += self._proof(_DIALER, hellos)
        verdict = yield 1
        if verdict == _WRONG_PROOF:
            raise HandshakeRejected("rejected_secret", "the other side has a different secret")
        proof = yield PROOF_BYTES
        self._check(proof, _ACCEPTOR, hellos, farewell=b"")
        yield from self._read_reason(verdict)
        refusal = self._judge(peer)
        if refusal is not None:
            raise HandshakeRejected(*refusal, farewell=_REFUSED + _encode_reason(refusal.reason))
        self._outgoing += _WELCOME
        return peer

    def _accept(self) -> _Steps:
        # A dialer of another version reads ours from the prelude, and can report the mismatch.
        their_hello, peer = yield from self._read_hello(farewell=self._prelude)
        hellos = their_hello + self._hello
        self._outgoing += self._hello
        proof = yield PROOF_BYTES
        self._check(proof, _DIALER, hellos, farewell=_WRONG_PROOF)
        own_proof = self._proof(_ACCEPTOR, hellos)
        refusal = self._judge(peer)
        if refusal is not None:
            farewell = _REFUSED + own_proof + _encode_reason(refusal.reason)
            raise HandshakeRejected(*refusal, farewell=farewell)
        self._outgoing += _WELCOME + own_proof
        verdict = yield 1
        yield from self._read_reason(verdict)
        return peer

    def _read_hello(self, farewell: bytes) -> Generator[int, bytes, tuple[bytes, Greeting]]:
        """Read the other side's HELLO; `farewell` is the answer if there is no common version."""
        magic = yield len(MAGIC)
        if magic != MAGIC:
            raise HandshakeRejected("rejected_stranger", f"not raycons: it began with {magic!r}")
        sizes = yield _VERSIONS_AND_LENGTH.size
        oldest, newest, length = _VERSIONS_AND_LENGTH.unpack(sizes)
        theirs = VersionRange(oldest, newest)
        if common_version(self._versions, theirs) is None:
            reason = mismatch_reason(self._versions, theirs)
            raise HandshakeRejected("rejected_version", reason, farewell)
        if length > MAX_GREETING_BYTES:
            raise HandshakeRejected("rejected_oversize", f"a greeting of {length} bytes")
        encoded = yield length
        nonce = yield NONCE_BYTES
        try:
            peer = decode_greeting(encoded)
        except (msgspec.MsgspecError, ValueError) as error:
            raise HandshakeRejected(
                "rejected_malformed", f"an invalid greeting: {error}"
            ) from error
        if peer.versions != theirs:
            reason = f"announced {theirs}, but its greeting says {peer.versions}"
            raise HandshakeRejected("rejected_malformed", reason)
        return magic + sizes + encoded + nonce, peer

    def _read_reason(self, verdict: bytes) -> Generator[int, bytes]:
        if verdict == _WELCOME:
            return
        if verdict != _REFUSED:
            raise HandshakeRejected("rejected_malformed", f"verdict {verdict!r}")
        (length,) = _REASON_LENGTH.unpack((yield _REASON_LENGTH.size))
        if length > MAX_REASON_BYTES:
            raise HandshakeRejected("rejected_oversize", f"a reason of {length} bytes")
        reason = yield length
        raise HandshakeRejected("refused_by_other", f"refused: {reason.decode(errors='replace')}")

    def _proof(self, direction: bytes, hellos: bytes) -> bytes:
        return hmac.digest(self._secret, direction + b"\x00" + hellos, "sha256")

    def _check(self, proof: bytes, direction: bytes, hellos: bytes, farewell: bytes) -> None:
        if not hmac.compare_digest(proof, self._proof(direction, hellos)):
            raise HandshakeRejected(
                "rejected_secret", "it does not know the cluster's secret", farewell
            )


def _encode_reason(reason: str) -> bytes:
    text = reason.encode()[:MAX_REASON_BYTES]
    return _REASON_LENGTH.pack(len(text)) + text
