"""Specifications that a history can be checked against.

contract   the interface of a model
kv         the key-value store
session    the key-value store with session reads
locks      a lock with fencing tokens, a read-write lock and a semaphore
objects    a queue, a simple lock and a counter
"""

from raycons.verify.models.contract import IMPOSSIBLE, Model
from raycons.verify.models.kv import KeyValue
from raycons.verify.models.locks import FencedLock, ReadWriteLock, Semaphore
from raycons.verify.models.objects import Counter, Lock, Queue
from raycons.verify.models.session import Sessions

BUILT_IN: dict[str, type[Model]] = {
    "kv": KeyValue,
    "session": Sessions,
    "queue": Queue,
    "lock": Lock,
    "counter": Counter,
    "fenced-lock": FencedLock,
    "rwlock": ReadWriteLock,
    "semaphore": Semaphore,
}

__all__ = [
    "BUILT_IN",
    "IMPOSSIBLE",
    "Counter",
    "FencedLock",
    "KeyValue",
    "Lock",
    "Model",
    "Queue",
    "ReadWriteLock",
    "Semaphore",
    "Sessions",
]
