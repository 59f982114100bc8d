"""Lists an acceptor's registers, page by page, to compare members with each other."""

from hashlib import blake2b
from itertools import islice

from raycons.consensus.paxos.caspaxos.messages import Key
from raycons.consensus.paxos.messages import Ballot
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage

PAGE_REGISTERS = 1024
PAGE_BYTES = 4 * 1024 * 1024  # of values in a page, which has at least one register

RegisterRow = tuple[Key, Ballot, bool, bytes]  # accepted ballot, whether deleted, value's digest


def list_registers(storage: RegisterStorage, behind: Key) -> list[RegisterRow]:
    """The next registers after key `behind`; empty: there are no more. Call it between turns."""
    found: list[RegisterRow] = []
    size_bytes = 0
    for key in islice(storage.keys(behind), PAGE_REGISTERS):
        register = storage.get(key)
        assert register is not None
        digest = blake2b(register.value, digest_size=8).digest()
        found.append((key, register.accepted, register.deleted, digest))
        size_bytes += len(register.value)
        if size_bytes >= PAGE_BYTES:
            break
    return found
