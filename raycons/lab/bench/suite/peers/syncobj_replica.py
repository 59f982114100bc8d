"""A replica of PySyncObj with a replicated dictionary.

Run as a program, with the settings and the ports of all replicas as arguments, it is a follower.
"""

import _socket
import json
import socket
import sys
import threading
from collections.abc import Mapping, Sequence
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from raycons.lab.bench.suite.peers.processes import LOOPBACK

# The import of PySyncObj has replaced it, on every system, by one that works only on Windows.
socket.inet_ntop = _socket.inet_ntop

# The followers' timeouts are longer than the leader's longest one, so the leader always wins.
FOLLOWER_TIMEOUTS = {"raftMinTimeout": 2.0, "raftMaxTimeout": 3.0}


class Table(SyncObj):  # type: ignore[misc]  # it has no types
    """Keys and values. Reads are commands, too, because a replica's own state may be old."""

    def __init__(self, address: str, others: Sequence[str], settings: SyncObjConf) -> None:
        self._values: dict[bytes, bytes] = {}
        super().__init__(address, others, settings)

    @replicated  # type: ignore[untyped-decorator]
    def put(self, key: bytes, value: bytes) -> None:
        self._values[key] = value

    @replicated  # type: ignore[untyped-decorator]
    def get(self, key: bytes) -> bytes | None:
        return self._values.get(key)


def replica(port: int, others: Sequence[int], settings: Mapping[str, Any]) -> Table:
    """Start a replica in a thread of this process."""
    addresses = [f"{LOOPBACK}:{other}" for other in others]
    return Table(f"{LOOPBACK}:{port}", addresses, SyncObjConf(**settings))


def main() -> None:
    """Serve until the process ends."""
    settings, port, *others = map(json.loads, sys.argv[1:])
    replica(port, others, FOLLOWER_TIMEOUTS | settings)
    threading.Event().wait()


if __name__ == "__main__":
    main()
