"""The file `running-call`, from which a member learns in which call its last process has died.

It is mapped into memory, so a call pays no system call for it.

    0      `Host.progress`
    16     the name of the method
    256    the only suspect of 0.9.0
    8192   the words of `system.watchdog`, and those of snapshots
    9216   the suspects
"""

import contextlib
import logging
import mmap
from collections.abc import MutableSequence
from pathlib import Path
from typing import cast

import msgspec
from msgspec.structs import replace

from raycons.runtime.objects.process.host import RUNNING, StoppedCall
from raycons.runtime.system.watchdog import EXTRA_S, KILLED_AFTER_S

log = logging.getLogger(__name__)

FILE = "running-call"
MAX_DEATHS = 2  # in one call, before a member stops there
IN_SNAPSHOT, SNAPSHOT_DEATHS = KILLED_AFTER_S + 1, KILLED_AFTER_S + 2  # positions in `words`

_METHOD, _OLD_SUSPECT, _SUSPECTS, _FILE_BYTES = 16, 256, 9216, 64 * 1024


class _Suspect(msgspec.Struct, frozen=True):
    call: StoppedCall
    deaths: int


class DeathRecord:
    """Counts the deaths in each call. Each process makes one, from the result of `map_file`."""

    def __init__(self, memory: mmap.mmap) -> None:
        self._memory = memory
        self.words = words = cast(MutableSequence[int], memoryview(self._memory).cast("q"))
        self._method = ""
        self._suspects = {each.call.id: each for each in self._load()}  # the latest last
        self.has_died_in_query = words[RUNNING] < 0
        if words[RUNNING] and words[KILLED_AFTER_S]:
            self.blame(f"it ran for more than {words[KILLED_AFTER_S]} s", MAX_DEATHS)
        elif words[RUNNING]:
            self.blame("it killed the member's process", 1)
        words[SNAPSHOT_DEATHS] += words[IN_SNAPSHOT]
        words[EXTRA_S] = words[KILLED_AFTER_S] = words[IN_SNAPSHOT] = 0

    def stops(self) -> dict[int, StoppedCall]:
        return {
            id: each.call
            for id, each in self._suspects.items()
            if each.deaths >= MAX_DEATHS or each.call.is_forgiven
        }

    def note_method(self, name: str) -> None:
        if name != self._method:
            self._method = name
            self._write(_METHOD, name.encode()[: _OLD_SUSPECT - _METHOD - 2])

    def blame(self, reason: str, deaths: int) -> None:
        """Count deaths for the running call. A query is not in the log, so it is only logged."""
        id, method = self.words[RUNNING], self._read(_METHOD).decode(errors="replace")
        self.words[RUNNING] = 0
        log.warning("event=call-failed id=%d method=%s reason=%r", max(id, 0), method, reason)
        if id > 0:
            if before := self._suspects.pop(id, None):
                deaths += before.deaths
            self._suspects[id] = _Suspect(StoppedCall(id, method, reason), deaths)
            self._save()

    def forgive(self) -> None:
        """Let the next process run the suspected calls again, and take snapshots."""
        self._suspects = {
            id: _Suspect(replace(call, is_forgiven=True), 0) for id, call in self.stops().items()
        }
        self.words[SNAPSHOT_DEATHS] = 0
        self._save()

    def forgive_call(self, id: int) -> None:
        """Let the next process look ahead from this call, without waiting for an operator."""
        if (suspect := self._suspects.get(id)) is not None:
            self._suspects[id] = _Suspect(replace(suspect.call, is_forgiven=True), 0)
            self._save()

    def resume(self, call: StoppedCall) -> None:
        """The member runs a call after all. The next process stops there, unless it is forgiven."""
        if call.is_forgiven:
            self._suspects.pop(call.id, None)
            self._save()

    def _load(self) -> list[_Suspect]:
        found = []
        with contextlib.suppress(msgspec.MsgspecError):
            found += msgspec.json.decode(self._read(_SUSPECTS), type=list[_Suspect])
        with contextlib.suppress(msgspec.MsgspecError):
            found.append(msgspec.json.decode(self._read(_OLD_SUSPECT), type=_Suspect))
        return found

    def _save(self) -> None:
        while len(text := msgspec.json.encode([*self._suspects.values()])) >= (
            _FILE_BYTES - _SUSPECTS
        ):
            del self._suspects[next(iter(self._suspects))]
        self._write(_SUSPECTS, text)
        self._write(_OLD_SUSPECT, b"")

    def _read(self, offset: int) -> bytes:
        return self._memory[offset : self._memory.find(b"\0", offset)]

    def _write(self, offset: int, text: bytes) -> None:
        self._memory[offset : offset + len(text) + 1] = text + b"\0"


def map_file(directory: Path | None) -> mmap.mmap:
    """The file in the directory of a store; without one, only memory."""
    if directory is None:
        return mmap.mmap(-1, _FILE_BYTES)
    with (directory / FILE).open("a+b") as opened:
        opened.write(bytes(max(0, _FILE_BYTES - opened.tell())))
        opened.flush()
        return mmap.mmap(opened.fileno(), _FILE_BYTES)
