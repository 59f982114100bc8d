"""The checker: is a history of so many operations linearizable?"""

from random import Random

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.verify import Operation, check

CLIENTS, OPERATIONS = 10, 10_000


def history(keys: int) -> list[Operation]:
    """Puts and gets of clients that always have one under way, as a correct store answers them.

    Operation n takes effect at time n, and belongs to client n modulo 10. It is called, and
    returns, less than half a turn of all clients before and after that.
    """
    random = Random(1)
    held: dict[str, int] = {}
    operations = []
    for number in range(OPERATIONS):
        key = f"k{random.randrange(keys)}"
        began, ended = (random.uniform(0, CLIENTS / 2) for _ in range(2))
        call, returned = int(1000 * (number - began)), int(1000 * (number + ended))
        client = number % CLIENTS
        if random.random() < 0.5:
            held[key] = number
            operations.append(Operation(client, "put", key, call, returned, value=number))
        else:
            operations.append(Operation(client, "get", key, call, returned, out=held.get(key)))
    return operations


@pytest.mark.slow
@pytest.mark.parametrize("keys", [1, 100], ids=["1-key", "100-keys"])
def test_check_10_000_operations_of_10_clients(benchmark: BenchmarkFixture, keys: int) -> None:
    """On few keys more operations overlap that must be told apart."""
    verdict = benchmark(check, history(keys))
    assert (verdict.answer, verdict.operations) == ("linearizable", OPERATIONS)
