"""Stored values become text without running their code, and without their passwords."""

import collections
import datetime
import decimal
import enum
import os
import pickle
import re
import tracemalloc
import uuid
import zoneinfo
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import cloudpickle
import msgspec
import numpy as np
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

import raycons
from raycons.dashboard.values import as_text
from raycons.runtime.serialization.pickles import dumps_with_references


@dataclass
class Login:
    user: str
    password: str


class Account(NamedTuple):
    user: str
    password: str


class Settings(pydantic.BaseModel):
    host: str
    dsn: pydantic.SecretStr


class MakesDirectory:
    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[Any, ...]:
        return os.mkdir, (str(self.path),)


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"queued", "queued"),
        (b'{"a": [1, null]}', "{'a': [1, None]}"),
        (msgspec.msgpack.encode({"a": 1.5}), "{'a': 1.5}"),
        (b"\xc1\x00", r"<2 bytes> b'\xc1\x00'"),
        (pickle.dumps(("a", {1}, [b"x"])), "('a', {1}, [b'x'])"),
        (pickle.dumps(PurePosixPath("a")), "PurePosixPath('a')"),
        (pickle.dumps([np.int64(7), np.float32(0.5), np.zeros(3)]), "[7, 0.5, <numpy value>]"),
        (pickle.dumps("x" * 300_000), "<a pickle of 300,009 bytes>"),
        (pickle.dumps([1, 2])[:-2], "<a pickle of 18 bytes>"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_value_of_any_codec_is_readable(data: bytes, text: str) -> None:
    assert as_text(data, 100) == text


@pytest.mark.parametrize("dumps", [dumps_with_references, cloudpickle.dumps])
def test_an_object_shows_its_fields_although_its_class_came_by_value(dumps: Any) -> None:
    @dataclass
    class Job:
        url: str

        def run(self) -> None: ...

    assert as_text(dumps(Job("a")), 200).endswith("Job(url='a')")


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (raycons.File("/scans/1.pdf", 7, "1"), "File('/scans/1.pdf')"),
        (datetime.date(2026, 3, 1), "2026-03-01"),
        (datetime.datetime(2026, 3, 1, 9, tzinfo=datetime.UTC), "2026-03-01 09:00:00 UTC"),
        (datetime.time(9, tzinfo=zoneinfo.ZoneInfo("Europe/Oslo")), "09:00:00 Europe/Oslo"),
        (datetime.timedelta(days=2, seconds=5), "2 days, 0:00:05"),
        (decimal.Decimal("1.50"), "Decimal('1.50')"),
        (uuid.UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (collections.OrderedDict({1: "a"}), "OrderedDict(1: 'a')"),
        (Settings(host="db", dsn="hunter2"), "Settings(host='db', dsn=<SecretStr>)"),
        (Account("ada", "hunter2"), "Account(***, ***)"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_common_values_are_readable(value: Any, text: str) -> None:
    assert as_text(dumps_with_references(value), 100) == text


@pytest.mark.slow
def test_a_timestamp_of_pandas_is_readable() -> None:
    import pandas as pd

    assert as_text(pickle.dumps(pd.Timestamp("2026-03-01 09:00")), 100) == "2026-03-01 09:00:00"


@pytest.mark.parametrize("dumps", [dumps_with_references, cloudpickle.dumps])
def test_the_definition_of_a_class_names_its_fields(dumps: Any) -> None:
    class Color(enum.Enum):
        RED = "red"

    class Pair(NamedTuple):
        user: str
        password: str

    @dataclass(frozen=True, slots=True)
    class Page:
        color: Color
        login: Pair

    text = as_text(dumps(Page(Color.RED, Pair("ada", "hunter2"))), 500)
    assert re.sub(r"\w+\.<locals>\.", "", text) == (
        "Page(color=Color('red'), login=Pair(user='ada', password=***))"
    )


def test_no_code_of_a_pickle_runs(tmp_path: Path) -> None:
    data = pickle.dumps(MakesDirectory(tmp_path / "made"))
    assert as_text(data, 200).startswith("mkdir(")
    assert not (tmp_path / "made").exists()
    pickle.loads(data)
    assert (tmp_path / "made").exists()


@pytest.mark.parametrize(
    "value",
    [
        Login("ada", "hunter2"),
        {"db": {"PGPASSWORD": "hunter2"}},
        {"runtime_env": {"env_vars": {"A": "hunter2"}}},
        "postgresql://ada:hunter2@db/shop",
        "host=db password='a hunter2'",
        "x" * 60 + " https://ada:hunter2hunter2hunter2hunter2hunter2hunter2@db",
        {"Authorization": "Bearer hunter2"},
        {"secret_key": "hunter2", "DB_PASS": "hunter2", b"password": b"hunter2"},
        "postgresql://ada:p@hunter2@db or postgresql://ada:a/hunter2@db",
        "RuntimeError: runtime_env={'env_vars': {'A': 'hunter2'}}",
        [pickle.dumps("hunter2")],
        "[db]\nuser  = ada\npass  = hunter2\n",
        raycons.Unreadable(b"hunter2", "an object of raycons, as its handles are"),
    ],
    ids=range(13),
)
def test_passwords_and_environments_are_hidden(value: Any) -> None:
    text = as_text(cloudpickle.dumps(value), 100)
    assert "hunter2" not in text and "a pickle of" not in text


def test_json_that_is_too_long_to_examine_is_not_shown() -> None:
    data = b'{"env": ["hunter2"], "pad": "%b"}' % (b"x" * 300_000)
    assert as_text(data, 100) == f"<{len(data):,} bytes of text>"


def test_a_high_index_in_a_pickle_takes_no_memory() -> None:
    tracemalloc.start()
    text = as_text(bytes.fromhex("80044e72000080002e"), 100)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert text == "None" and peak_bytes < 20 << 20


def test_a_small_pickle_of_a_huge_value_is_cut_off() -> None:
    value: list[Any] = ["x" * 1000]
    for _ in range(7):
        value = [value] * 100
    value.append(value)
    assert len(as_text(pickle.dumps(value), 200)) == 201


@pytest.mark.parametrize("levels", [2000, 30_000])
def test_a_deep_value_has_a_text(levels: int) -> None:
    pickled = b"\x80\x04" + b"]" * levels + b"a" * (levels - 1) + b"."
    for data in b"[" * levels + b"]" * levels, b"\x91" * levels + b"\xc0", pickled:
        assert 0 < len(as_text(data, 50)) <= 51


@given(st.sampled_from([b"", b"{", b"[" * 5000]), st.binary())
def test_any_bytes_have_a_text(head: bytes, rest: bytes) -> None:
    assert len(as_text(head + rest, 50)) <= 51
