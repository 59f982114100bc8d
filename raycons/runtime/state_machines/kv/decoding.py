"""Reads commands; a very long one in steps, before the turn that carries it out.

Decoding its bytes and checking its transaction take as long as the rest, and need no state. So
other requests come between.
"""

import msgspec

from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv.commands import Failed, Txn
from raycons.runtime.state_machines.kv.formats import OPERATIONS, AnyOperations
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.kv.transactions import inner_txn, validate_txn
from raycons.util.nesting import on_large_stack

# The maximum number of operations, or queries, in one answer. Part of the log's format.
MAX_PER_STEP = 4096

# msgspec raises these for invalid bytes, for deep nesting, and for a text that is not UTF-8.
MALFORMED = (msgspec.DecodeError, RecursionError, UnicodeDecodeError)


class CommandDecoder:
    """Reads the commands of a group."""

    def __init__(self, settings: KeyValueSettings) -> None:
        self._settings = settings
        self._operations: dict[int, msgspec.msgpack.Decoder[AnyOperations]] = {
            version: msgspec.msgpack.Decoder(body) for version, body in OPERATIONS.items()
        }
        self._ahead: tuple[int, AnyOperations] | None = None  # of the next command, with its index
        self._checked: tuple[Txn, Failed | None] | None = None  # its transaction

    def prepare(self, command: Command) -> bool:
        if self._ahead is None or self._ahead[0] != command.index:
            self._checked = None
            try:
                self._ahead = command.index, self._decode(command)
            except MALFORMED:
                return False
            return True
        _, operations = self._ahead
        txn = inner_txn(operations[0]) if len(operations) == 1 else None
        if txn is None or self._checked is not None:
            return False
        self._checked = txn, validate_txn(self._settings, txn)
        return True

    def read(self, command: Command) -> AnyOperations:
        """The operations of a command; raises one of MALFORMED."""
        if self._ahead is not None:
            (index, operations), self._ahead = self._ahead, None
            if index == command.index:
                return operations
            self._checked = None
        return self._decode(command)

    def validate(self, txn: Txn) -> Failed | None:
        """As `validate_txn`, for a transaction of the command that was read last."""
        checked, self._checked = self._checked, None
        if checked is not None and checked[0] is txn:
            return checked[1]
        return validate_txn(self._settings, txn)

    def _decode(self, command: Command) -> AnyOperations:
        decoder = self._operations.get(command.version) or self._operations[VERSION]
        try:
            return decoder.decode(command.data)[:MAX_PER_STEP]
        except RecursionError:  # the session table has checked the depth, so the stack is small
            return on_large_stack(decoder.decode, command.data)[:MAX_PER_STEP]
