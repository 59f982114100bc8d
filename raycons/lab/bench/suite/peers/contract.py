"""The common interface of the compared systems ("peers"), through which all get the same load."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple

import msgspec

from raycons.lab.bench.suite.peers.processes import ProcessGroup

# Writes a value, and returns when all watches have it.
Change = Callable[[bytes], Awaitable[object]]


class Client(NamedTuple):
    """A connection to a peer, which all clients of a load share."""

    # Returns when the write is as durable as `Peer.durable` says.
    put: Callable[[bytes, bytes], Awaitable[object]]
    get: Callable[[bytes], Awaitable[Any]] | None = None  # the answer contains the value
    # Acquires and releases the lock with that name, with the same guarantee as a put.
    lock: Callable[[bytes], Awaitable[object]] | None = None
    # Keeps many watches on one key open.
    watched: Callable[[], AbstractAsyncContextManager[Change]] | None = None
    # Writes many keys with values of this size, once; returns a call that reads them in pages.
    paged: Callable[[int], Awaitable[Callable[[], Awaitable[object]]]] | None = None
    port: int = 0  # for clients in other processes


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """How to start and use a peer, and what its answers guarantee."""

    name: str  # on the command line and in file names
    subject: str  # its name in a report
    client: str  # the client library, since a slow one would limit the result
    replicas: int = 3
    durable: str  # what is on which disks when a write is answered
    reads: str  # what an answered read guarantees; "": there are no reads
    locks: bool = False  # whether it has locks that expire if their holder dies
    watches: bool = False  # whether its client has `watched` and `paged`
    # Returns the version. Raises NotInstalled, with how to install the peer, if it is missing.
    find: Callable[[], str]
    # Starts the peer for a number of clients, with its data in the folder of `ProcessGroup`.
    serve: Callable[[ProcessGroup, int], AbstractAsyncContextManager[Client]]
    restless: bool = False  # it uses the processor when idle, so it runs only while it is measured
