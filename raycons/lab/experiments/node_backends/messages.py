"""What nodes and their clients send."""

from typing import Any

import msgspec

from raycons.lab.experiments.explanations.recorder import Identity
from raycons.lab.nodes.host import Reply
from raycons.lab.nodes.request import Request
from raycons.runtime.transport.contract import Malformed


class _Message(msgspec.Struct, tag=True, array_like=True, frozen=True):
    pass


class PeerMessage(_Message, frozen=True):
    """Node to node: call the handler for `kind` with the fields."""

    kind: str
    fields: Any  # a dictionary, which Ray's back end encodes for the way
    number: int = 0  # among the messages of the sender's process


class Hello(_Message, frozen=True):
    """Client to each node, so that any of them can answer the requests of this connection."""

    connection: int


class ClientRequest(_Message, frozen=True):
    """Client to node. The request's id, modulo the number of connections, is its connection."""

    request: Request


class ClientReply(_Message, frozen=True):
    """Node to client: a result or a refusal."""

    reply: Reply

    @property
    def request(self) -> int:
        return self.reply.request_id


class Elected(_Message, frozen=True):
    """Node to all clients: it has announced that it leads."""

    term: int


def identify(message: PeerMessage | ClientRequest | ClientReply) -> Identity:
    """See `CauseLog`."""
    if isinstance(message, PeerMessage):
        return message.number, message.kind, None
    if isinstance(message, ClientRequest):
        id = message.request.id
        return id, "read request" if message.request.op == "get" else "write request", id
    return message.request, "refusal" if message.reply.refused else "reply", message.request


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(
    PeerMessage | Hello | ClientRequest | ClientReply | Elected
).decode


class NodeCodec:
    """Implements the transport's `Codec`."""

    def encode(self, message: Any) -> tuple[int, bytes]:
        return 1, _encode(message)

    def decode(self, kind: int, body: memoryview | bytes) -> Any:
        try:
            return _decode(body)
        except msgspec.DecodeError as error:
            raise Malformed(str(error)) from error
