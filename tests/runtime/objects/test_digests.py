"""Equal values have equal digests, and different ones have not."""

import collections
import datetime
import decimal
import pickle
import random
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from sortedcontainers import SortedList

from raycons.runtime.objects.digests import digest_of, field_digests


class Node:
    def __init__(self, name: Any) -> None:
        self.name = name
        self.friends: set[Node] = set()


class Tags(set[str]):
    def tag(self) -> None: ...


def clique(*names: Any) -> set[Node]:
    nodes = {Node(name) for name in names}
    for node in nodes:
        node.friends = nodes - {node}
    return nodes


def values() -> list[Any]:
    """All of them differ."""
    loop: list[Any] = [1]
    loop.append(loop)
    shared: Any = "leaf"
    for _ in range(60):  # 2**60 paths
        shared = [shared, shared]
    return [
        *(None, 0, 1, True, "1", b"1", 1.5, float("nan"), [], (), {}, set(), [1, 2], [2, 1]),
        *({"a": 1, "b": 2}, {"a": 2, "b": 1}, {"a": [1]}, {"a": [2]}, {*"abcdef"}, Tags("abcdef")),
        dict.fromkeys({*"abcdef"}),
        collections.OrderedDict(a=1, b=2),
        collections.OrderedDict(b=2, a=1),
        collections.Counter({*"abcdef"}),
        collections.defaultdict(list, a=[1]),
        *(collections.deque([1]), collections.deque([2]), bytearray(b"1"), re.compile("a")),
        *(datetime.date(2020, 1, 1), decimal.Decimal(1), random.Random(1), random.Random(2)),
        *(np.arange(6), np.arange(6).reshape(2, 3), np.arange(12).reshape(3, 4).T[::2]),
        *(np.array([np.nan]), np.array([{"a", "b"}]), np.float64(2.5), np.random.default_rng(1)),
        *(loop, shared, clique(1, 2, 3), clique(1, 2, 4), Node(1), Node(2)),
    ]


def test_different_values_have_different_digests() -> None:
    digests = [*map(digest_of, values())]
    assert len({*digests} - {0}) == len(digests)


def test_a_restored_copy_has_the_digest_of_the_live_value() -> None:
    assert [*map(digest_of, pickle.loads(pickle.dumps(values())))] == [*map(digest_of, values())]
    part = ["x" * 20]
    assert digest_of([part, part]) == digest_of([part, ["".join(["x"] * 20)]])


@pytest.mark.usefixtures("processes")
def test_the_hash_seed_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONHASHSEED", "12345")
    program = "from test_digests import *; print([*map(digest_of, values())])"
    command, here = [sys.executable, "-B", "-c", program], Path(__file__).parent
    printed = subprocess.check_output(command, cwd=here, text=True, timeout=120)
    assert printed.strip() == str([*map(digest_of, values())])


def test_what_cannot_be_compared_is_reported() -> None:
    node = Node(SortedList([1]))
    for _ in range(2000):
        node.friends = [node.friends]  # type: ignore[assignment]
    assert field_digests(node).not_compared == ("name", "friends")
    assert field_digests(Node([Node(1)])).not_compared == ()
