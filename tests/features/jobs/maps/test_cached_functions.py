"""A script's cached functions reach the workers, which cannot import them by name."""

import subprocess
import sys

import pytest

WRITER = """
import functools, math, sys
from raycons.features.jobs.maps.code.functions import serialize_function

@functools.lru_cache(maxsize=7)
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

root = functools.cache(math.isqrt)

class Model:
    @functools.cache
    def twice(self, n):
        return 2 * n

def work(n):
    return fibonacci(n), root(n), Model().twice(n), fibonacci.cache_info().maxsize

stored, _ = serialize_function(work)
sys.stdout.buffer.write(stored)
"""
READER = """
import sys
from raycons.features.jobs.maps.code.functions import load_function

print(load_function(sys.stdin.buffer.read())(100))
"""


def run(program: str, given: bytes = b"") -> bytes:
    command = [sys.executable, "-c", program]
    return subprocess.check_output(command, input=given, timeout=60)


@pytest.mark.usefixtures("processes")
def test_another_process_runs_them_with_a_cache_of_its_own() -> None:
    assert run(READER, run(WRITER)) == b"(354224848179261915075, 10, 200, 7)\n"
