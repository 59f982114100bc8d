"""Warnings and errors for a transaction without `commit`, and for a plain write inside `then`."""

import gc
import warnings
from typing import Any

import pytest

from raycons import errors
from raycons.features.kv.builder import OperationBuilder
from raycons.features.kv.transactions import Steps, TxnBuilder
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.codecs import plain

BUILDER = OperationBuilder(plain(), ClientSettings())
OP = Steps(BUILDER)


def draft() -> TxnBuilder[bytes]:
    return TxnBuilder(BUILDER)


def test_a_transaction_that_is_never_committed_warns() -> None:
    with pytest.warns(RuntimeWarning, match=r"without commit\(\)") as caught:
        draft().then(OP.put("a", b"1"))
    assert caught[0].filename == __file__
    with pytest.warns(RuntimeWarning, match=r"without commit\(\)"):
        draft().otherwise(OP.get("a"))


@pytest.mark.slow
def test_other_transactions_do_not_warn() -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        draft()
        draft().then()
        draft().then(OP.get("a"))._operation()  # as commit() does
        for wrong in (lambda one: one.then(7), lambda one: one.when(True)):
            with pytest.raises(errors.BadArgument):
                wrong(draft().then(OP.get("a")))
        gc.collect()


@pytest.mark.parametrize("returned", [17, None, b"value"])
def test_a_write_inside_then_is_said_to_have_happened(returned: Any) -> None:
    with pytest.raises(errors.BadArgument, match=r"that write has happened; use kv\.op\.put"):
        draft().then(returned)


def test_an_asyncio_write_inside_then_has_not_happened() -> None:
    async def put() -> None: ...

    coroutine: Any = put()
    with pytest.raises(
        errors.BadArgument, match=r"kv\.op\.put\(\.\.\.\) instead of kv\.put"
    ) as error:
        draft().then(coroutine)
    coroutine.close()
    assert "has happened" not in str(error.value)
