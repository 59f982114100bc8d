"""What a unit raised reaches every reader, also one that cannot read the exception itself."""

import asyncio
import sys
from types import ModuleType

import pytest

from raycons.errors import UnitFailed
from raycons.features.jobs.maps.storage.outcomes import decode_failure, encode_failure
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, results, run_all


class Rejected(Exception):
    """Pickle would call this with the message alone."""

    def __init__(self, page: str, code: int) -> None:
        super().__init__(f"{page} was rejected with {code}")


ENDINGS = [
    SystemExit("no such page"),
    KeyboardInterrupt(),
    asyncio.CancelledError(),
    GeneratorExit(),
    StopIteration(),
    StopAsyncIteration(),
]


def end(number: int) -> int:
    """A unit that raises what ends the loops and programs of others, or fails as a test does."""
    if number < len(ENDINGS):
        raise ENDINGS[number]
    if number == len(ENDINGS):
        pytest.fail("no such page")
    return number


def test_a_unit_may_raise_what_is_no_error() -> None:
    total = len(ENDINGS) + 3
    with in_memory_client() as client:
        id = create_batch(client, "endings", end, range(total))
        run_all(client, id, total)
        found = results(client, id)
    assert [str(each) for each in found] == [
        "SystemExit: no such page",
        "KeyboardInterrupt",
        "CancelledError",
        "GeneratorExit",
        "StopIteration",
        "StopAsyncIteration",
        "Failed: no such page",
        "7",
        "8",
    ]
    assert all(type(each) is UnitFailed for each in found[:-2])


def test_readers_without_the_module_of_an_exception_get_its_text(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    module = ModuleType("pages_of_a_user")
    exec("class Missing(Exception): pass", vars(module))
    monkeypatch.setitem(sys.modules, module.__name__, module)
    stored = encode_failure(module.Missing("page 7"))
    assert type(decode_failure(stored)) is module.Missing
    monkeypatch.delitem(sys.modules, module.__name__)
    error = decode_failure(stored)
    assert repr(error) == "UnitFailed('Missing: page 7')"
    assert "pages_of_a_user.Missing: page 7" in str(error.__cause__)


def test_an_exception_that_cannot_be_pickled_is_stored_as_text() -> None:
    assert str(decode_failure(encode_failure(Rejected("page 7", 403)))) == (
        "Rejected: page 7 was rejected with 403"
    )
    surrogate = FileNotFoundError("caf\udce9.txt")
    surrogate.lock = open(__file__)  # type: ignore[attr-defined]  # noqa: SIM115
    with surrogate.lock:  # type: ignore[attr-defined]
        assert str(decode_failure(encode_failure(surrogate))).endswith("caf\udce9.txt")
