"""What `map` makes of its arguments."""

from __future__ import annotations

import pickle
import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ray

from raycons.batches.arguments import build_batch_spec
from raycons.batches.code.functions import load_function
from raycons.batches.handle import ResultOptions
from raycons.errors import BadArgument


@pytest.mark.parametrize("errors", ["ignore", None, ["raise"]])
def test_unknown_ways_to_deal_with_errors_are_refused(errors: Any) -> None:
    with pytest.raises(BadArgument, match='give "raise" or "return"'):
        ResultOptions(errors=errors).checked()


class Embedder:
    def __init__(self, size: int = 1) -> None:
        self.size = size

    def __call__(self, text: str) -> int:
        return self.size * len(text)


def test_options_of_ray_are_kept_however_they_were_given() -> None:
    for code in (lambda text: text.count("") - 1, Embedder):
        task: Any = ray.remote(memory=1, num_cpus=2)(code)
        for given, cpus in ((task, 2), (task.options(num_cpus=3), 3)):
            description, stored = build_batch_spec("a", given, None, 1, 0)
            assert pickle.loads(description.options) == {"memory": 1, "num_cpus": cpus}
            assert description.is_class == (code is Embedder)
            function = load_function(stored)
            assert (function() if description.is_class else function)("abc") == 3


def test_only_a_class_whose_instances_can_be_called_stays_loaded() -> None:
    given = (Embedder, partial(Embedder, 3), str, Path, partial(int, base=2), Embedder())
    loaded = [build_batch_spec("a", each, None, 1, 0)[0].is_class for each in given]
    assert loaded == [True, True, False, False, False, False]
    with pytest.raises(BadArgument, match="Counter needs a method __call__"):
        build_batch_spec("a", ray.remote(type("Counter", (), {})), None, 1, 0)


def test_a_function_that_cannot_be_stored_is_refused_with_advice() -> None:
    lock = threading.Lock()
    with pytest.raises(BadArgument, match=r"cannot pickle '_thread.lock'.* Make locks"):
        build_batch_spec("a", lambda _: lock.locked(), None, 1, 0)


def test_a_change_is_seen_in_a_function_that_was_typed_at_a_prompt() -> None:
    texts = ("lambda n: [k + 1 for k in n]",) * 2 + ("lambda n: [k + 2 for k in n]",)
    first, same, other = (build_batch_spec("a", eval(text), None, 1, 0)[0].source for text in texts)
    assert first == same != other
