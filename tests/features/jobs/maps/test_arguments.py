"""What `map` makes of its arguments."""

import pickle
import sys
import threading
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import ray

from raycons import Cluster
from raycons.errors import BadArgument
from raycons.features.jobs.maps.arguments import build_batch_spec, check_inputs, resource_options
from raycons.features.jobs.maps.code.functions import load_function
from raycons.features.jobs.maps.handle import ResultOptions
from tests.features.jobs.map_batches.in_memory import memory_cluster


@pytest.mark.parametrize("errors", ["ignore", None, ["raise"]])
def test_unknown_ways_to_deal_with_errors_are_refused(errors: Any) -> None:
    with pytest.raises(BadArgument, match="expected 'raise' or 'return'"):
        ResultOptions(errors=errors).checked()


@pytest.mark.parametrize("inputs", ["in/*.parquet", b"content", bytearray(2)])
def test_one_text_as_the_inputs_is_refused(inputs: object) -> None:
    with pytest.raises(BadArgument, match=r"become a unit: use raycons\.files"):
        check_inputs(inputs)


def test_a_path_and_a_dataset_as_the_inputs_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(BadArgument, match=r"one path, 'scans': use raycons\.files"):
        check_inputs(Path("scans"))
    dataset = type("Dataset", (), {})  # the import of Ray Data takes seconds
    monkeypatch.setitem(sys.modules, "ray.data", SimpleNamespace(Dataset=dataset))
    with pytest.raises(BadArgument, match=r"Ray Dataset.*iter_rows"):
        check_inputs(dataset())


class Embedder:
    def __init__(self, size: int = 1) -> None:
        self.size = size

    def __call__(self, text: str) -> int:
        return self.size * len(text)


@pytest.mark.slow
def test_options_of_ray_are_kept_however_they_were_given() -> None:
    for code in (lambda text: text.count("") - 1, Embedder):
        task: Any = ray.remote(memory=1, num_cpus=2)(code)
        for given, cpus in ((task, 2), (task.options(num_cpus=3), 3)):
            spec, stored = build_batch_spec("a", given, None, 1, 0)
            assert pickle.loads(spec.options) == {"memory": 1, "num_cpus": cpus}
            assert spec.is_class == (code is Embedder)
            function = load_function(stored)
            assert (function() if spec.is_class else function)("abc") == 3


@pytest.mark.slow
def test_only_a_class_whose_instances_can_be_called_stays_loaded() -> None:
    given = (Embedder, partial(Embedder, 3), str, Path, partial(int, base=2), Embedder())
    loaded = [build_batch_spec("a", each, None, 1, 0)[0].is_class for each in given]
    assert loaded == [True, True, False, False, False, False]
    with pytest.raises(BadArgument, match="Counter needs a __call__ method"):
        build_batch_spec("a", ray.remote(type("Counter", (), {})), None, 1, 0)


def test_a_function_that_cannot_be_stored_is_refused_with_advice() -> None:
    lock = threading.Lock()
    with pytest.raises(BadArgument, match=r"cannot pickle '_thread.lock'.* Create locks"):
        build_batch_spec("a", lambda _: lock.locked(), None, 1, 0)


@pytest.mark.slow
def test_a_change_is_seen_in_a_function_that_was_typed_at_a_prompt() -> None:
    texts = ("lambda n: [k + 1 for k in n]",) * 2 + ("lambda n: [k + 2 for k in n]",)
    first, same, other = (build_batch_spec("a", eval(text), None, 1, 0)[0].source for text in texts)
    assert first == same != other


@pytest.mark.slow
@pytest.mark.parametrize("name", ["batch_size", "concurrency", "at_most", "max_failed"])
def test_the_numbers_of_a_batch_are_checked(name: str) -> None:
    for wrong in (0, -1, "3", True, float("nan")):
        with pytest.raises(BadArgument, match=name):
            build_batch_spec("a", abs, None, 1, 0, **{name: wrong})
    spec, _ = build_batch_spec("a", abs, None, 1, 0, **{name: np.int64(3)})
    assert type(getattr(spec, name.replace("at_most", "at_most_s"))) in (int, float)


@pytest.mark.slow
def test_the_resources_of_map_override_those_of_the_task() -> None:
    task = ray.remote(num_cpus=4, max_calls=2)(lambda n: n)
    given: dict[str, Any] = {"num_cpus": 0, "num_gpus": 0.5, "memory": 1e9}
    given |= {"accelerator_type": "A100", "resources": {"disk": 1}}
    with memory_cluster() as cluster:
        job = Cluster.map(cluster, "a", task, [], **given)
    assert pickle.loads(job._spec.options) == given | {"max_calls": 2}


@pytest.mark.slow
def test_a_function_frees_its_gpu_like_a_ray_task() -> None:
    def max_calls(function: Any, **more: Any) -> Any:
        spec, _ = build_batch_spec("a", function, None, 1, 0, resources={"num_gpus": 1}, **more)
        return pickle.loads(spec.options).get("max_calls")

    assert max_calls(abs) == 1
    assert max_calls(ray.remote(max_calls=0)(lambda n: n)) == 0
    assert max_calls(partial(Embedder)) is None  # actors exit with their job
    assert max_calls(abs, concurrency=2) is None


@pytest.mark.parametrize("resources", [["disk"], {"disk": "one"}, {"disk": -1}, {"GPU": 1}])
def test_invalid_resources_are_refused(resources: Any) -> None:
    with pytest.raises(BadArgument, match="resources"):
        resource_options(None, None, None, None, resources)


@pytest.mark.slow
def test_concurrency_and_the_options_of_ray_must_agree() -> None:
    actor = ray.remote(max_concurrency=4)(Embedder)
    assert build_batch_spec("a", actor, None, 1, 0)[0].concurrency == 4
    with pytest.raises(BadArgument, match=r"conflicts with Ray's .* max_concurrency=4"):
        build_batch_spec("a", actor, None, 1, 0, concurrency=8)
    with pytest.raises(BadArgument, match="conflicts with Ray's option max_calls=2"):
        build_batch_spec("a", ray.remote(max_calls=2)(lambda n: n), None, 1, 0, concurrency=8)
    spec, _ = build_batch_spec("a", ray.remote(num_gpus=1)(lambda n: n), None, 1, 0, concurrency=8)
    assert pickle.loads(spec.options) == {"num_cpus": 1, "num_gpus": 1}
