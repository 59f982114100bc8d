"""No spelling of a value of `env=` is in a stored error."""

import html
import json
import pickle
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

import pytest
import requests

from raycons import JobPaused
from raycons.features.jobs.maps.storage.outcomes import decode_failure, encode_failure
from raycons.features.jobs.maps.tables.rows import StoredRow
from raycons.features.queues.builder import error_text
from raycons.util.masking import masked, register_secrets
from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import Job

KEY = "Zq81x/é +'\"\\&=Wv72y"


@pytest.fixture(autouse=True)
def secrets() -> Iterator[None]:
    register_secrets([f"{KEY}\n", "1", "", "made-up-password"])
    yield
    register_secrets([])


@pytest.mark.parametrize("outer", [str, repr, json.dumps])
@pytest.mark.parametrize(
    "spell",
    [str, ascii, str.encode, json.dumps, html.escape, quote_plus, lambda it: quote(quote(it))],
)
def test_any_spelling_is_masked(spell: Callable[[str], Any], outer: Callable[[str], str]) -> None:
    text = masked(outer(f"line 1: {spell(KEY)}"))
    assert "line 1: " in text and "***" in text and "Zq81x" not in text and "Wv72y" not in text


def test_a_value_that_a_library_has_shortened_is_masked() -> None:
    assert masked("got 'made-up...assword' and 'made-up-pa…'") == "got '***...***' and '***…'"
    assert masked(f"got '...{repr(KEY)[-12:]}") == "got '...***'"
    assert masked("a made-up story about a password") == "a made-up story about a password"


def test_a_stored_exception_keeps_its_class_and_loses_the_secrets_of_its_request() -> None:
    auth = "me", "made-up-password"
    request = requests.Request("GET", "http://127.0.0.1", params={"key": KEY}, auth=auth).prepare()
    stored = encode_failure(requests.HTTPError(f"400 for {request.url}", request=request))
    assert b"Zq81x" not in stored and str(request.headers["Authorization"]).encode() not in stored
    assert type(decode_failure(stored)) is requests.HTTPError


def test_a_secret_variable_is_in_no_stored_or_exported_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    error = OSError("400 Bad Request for made-up-4f9c1e77d2")
    earlier = StoredRow(0, 0, pickle.dumps(0), encode_failure(error), True, "")
    monkeypatch.setenv("MAPS_API_KEY", "made-up-4f9c1e77d2")
    assert b"4f9c" not in encode_failure(error)
    assert earlier.decode(()).error == error_text(error) == "OSError: 400 Bad Request for ***"


class Leak:
    def __init__(self) -> None:
        raise ValueError("." * 478 + KEY)  # where the message is cut off

    def __call__(self, batch: Any) -> None:
        pass


@pytest.mark.slow
def test_neither_the_output_nor_a_pause_has_a_secret(tmp_path: Path) -> None:
    with memory_cluster() as cluster:
        job = Job(cluster, tmp_path)
        assert len(job.run(lambda _: Leak())) == 8
        assert not any(b"Zq81x" in it.read_bytes() for it in job.out.rglob("*") if it.is_file())
        with pytest.raises(JobPaused) as paused:
            job.run(Leak)
    assert "Zq81x" not in f"{paused.value} {paused.value.__cause__}"
