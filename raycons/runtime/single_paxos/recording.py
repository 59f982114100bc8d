"""Recordings of the events of each process: a file with one line for each event.

Each line is written at once. The page cache keeps it even if the process is killed. Times are
wall-clock times, because hosts share no other clock. Clock errors only affect events that no
message orders.
"""

import contextlib
import os
import secrets
from collections.abc import Iterable, Mapping
from itertools import pairwise
from pathlib import Path

import msgspec

from raycons.charts.events import Event, Kind
from raycons.runtime.member.clock import time_of_day
from raycons.runtime.store import permissions

DIRECTORY = "recordings"
MAX_BYTES = 16 * 2**20  # for each process, about 100,000 events; later ones are not recorded
_Files = Mapping[str, bytes]


class Recording:
    """Records the events of one process of `actor`, and ignores errors of the disk.

    Args:
        directory: the synod's directory on this host.
        actor: the actor's name in charts.
    """

    def __init__(self, directory: Path, actor: str) -> None:
        self.actor = actor
        self._process = secrets.token_hex(4)
        self._count = 0
        self._file = -1
        self._left_bytes = MAX_BYTES
        with contextlib.suppress(OSError):
            (directory / DIRECTORY).mkdir(permissions.DIRECTORY, parents=True, exist_ok=True)
            path = directory / DIRECTORY / f"{actor}-{self._process}"
            self._file = os.open(
                path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, permissions.FILE
            )
        self.write(Kind.RESTARTED)

    def next_message(self) -> str:
        """A unique name for a message."""
        self._count += 1
        return f"{self.actor}-{self._process}-{self._count}"

    def write(self, kind: Kind, text: str = "", message: str = "", peer: str = "") -> None:
        if self._file < 0 or self._left_bytes <= 0:
            return
        line = self._line(kind, text, message, peer)
        self._left_bytes -= len(line)
        if self._left_bytes <= 0:
            line = self._line(Kind.NOTE, f"recorded {MAX_BYTES:,} bytes, and nothing more")
        with contextlib.suppress(OSError):
            os.write(self._file, line)

    def _line(self, kind: Kind, text: str = "", message: str = "", peer: str = "") -> bytes:
        event = Event(time_of_day(), self.actor, kind, text, message, peer)
        return msgspec.json.encode(event) + b"\n"


def read_recordings(directory: Path) -> dict[str, bytes]:
    """The recordings of all processes on this host, by file name."""
    files = {}
    for path in sorted((directory / DIRECTORY).glob("*")):
        with contextlib.suppress(OSError):
            files[path.name] = path.read_bytes()
    return files


def histories(files: _Files, kills: Iterable[tuple[str, float]]) -> list[list[Event]]:
    """One history for each actor, with a crash event between its processes.

    Args:
        files: the recordings by file name, from `read_recordings`.
        kills: the known kills, with actor and time. Any other crash is placed after the last event
            of its process.
    """
    processes: dict[str, list[list[Event]]] = {}
    for content in files.values():
        events = _events(content)
        if events:
            processes.setdefault(events[0].actor, []).append(events)
    known = sorted(kills, key=lambda kill: kill[1])
    told = []
    for actor, lives in processes.items():
        lives.sort(key=lambda life: life[0].at_s)
        killed = [at_s for who, at_s in known if who == actor]
        history = lives[0][1:]  # without the start of the first process
        for last, life in pairwise(lives):
            within = [at_s for at_s in killed if last[0].at_s < at_s < life[0].at_s]
            history.append(_crash(actor, max(within, default=last[-1].at_s)))
            history += life
        later = [at_s for at_s in killed if at_s > lives[-1][0].at_s]
        if later:
            history.append(_crash(actor, max(later)))
        told.append(history)
    return told


def _events(content: bytes) -> list[Event]:
    decoder = msgspec.json.Decoder(Event)
    events = []
    for line in content.split(b"\n"):
        # A killed process or a full disk can leave an incomplete line.
        with contextlib.suppress(msgspec.DecodeError):
            events.append(decoder.decode(line))
    return events


def _crash(actor: str, at_s: float) -> Event:
    return Event(at_s, actor, Kind.CRASHED)
