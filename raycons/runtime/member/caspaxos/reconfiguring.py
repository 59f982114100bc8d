"""The register of the configuration: its key and its transition."""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.messages import Epoch, Key
from raycons.consensus.paxos.caspaxos.transition import Change
from raycons.runtime.member.caspaxos.register_storage import KnownConfiguration
from raycons.runtime.state_machines.register import Quiesce

CONFIGURATION_KEY: Key = b""
COPY = Quiesce("copy")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(KnownConfiguration).decode


class Reconfigure(NamedTuple):
    """Replace the configuration of epoch `based_on` by `successor`; None: only copy it."""

    based_on: Epoch
    successor: Configuration | None
    order: int = 0  # distinguishes requests for the same change


def reconfigure(value: bytes, requests: Sequence[Reconfigure]) -> Change:
    """The transition of the register; an empty value stands for the founders' configuration."""
    known = _decode(value) if value else None
    outcomes: list[KnownConfiguration | None] = []  # None: still that of the founders
    for request in requests:
        epoch = known.epoch if known is not None else 1
        if request.successor is not None and request.based_on == epoch:
            known = KnownConfiguration(epoch + 1, request.successor, request.order)
        outcomes.append(known)
    return Change(_encode(known) if known is not None else b"", False, outcomes)
