"""This code loads the pickles of 0.1.0, and 0.10.0 loads ours: hosts are upgraded one by one.

`c3eabea.pickle` has an example of all that 0.1.0 stores or sends by its path, from Python 3.11.
"""

import inspect
import pickle
import re
from collections.abc import Iterator
from pathlib import Path
from pkgutil import resolve_name

import pytest
import ray
from ray import cloudpickle

from raycons.errors import OutcomeUnknown
from raycons.features.jobs.maps.running import coordinator as batch_coordinator
from raycons.features.jobs.maps.running import tasks
from raycons.stored_names import MOVED
from tests import releases
from tests.compatibility import pickles

RELEASED: dict[str, tuple[bytes, pickles.Leaves]] = pickle.loads(
    Path(__file__).with_name("c3eabea.pickle").read_bytes()
)


@pytest.fixture(autouse=True)
def without_ray() -> Iterator[None]:
    with pickles.without_ray():
        yield


def test_the_pickles_of_the_release_load_with_their_values() -> None:
    problems = [*pickles.problems(RELEASED)]
    assert not problems, "\n".join(problems)


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in RELEASED if name.startswith("call ")])
def test_tasks_and_actors_accept_the_arguments_of_the_release(name: str) -> None:
    function, count = pickle.loads(RELEASED[name][0])
    inspect.signature(function).bind(*range(count))


@pytest.mark.usefixtures("processes")
def test_the_last_release_loads_the_pickles_of_this_code(tmp_path: Path) -> None:
    release = releases.check_out(releases.PROMISED, tmp_path / "release")
    sent = pickle.dumps(present_pickles())
    problems = releases.run(release, "tests.compatibility.pickles", input=sent)
    assert not problems, problems


def test_the_coordinator_of_the_release_does_not_inherit_the_mark() -> None:
    name = "actor raycons.cluster.batch_coordinator:Coordinator"  # as released
    released, *_ = pickle.loads(RELEASED[name][0])
    assert issubclass(batch_coordinator.coordinator_class(), released)
    assert not hasattr(released, "stores_deaths")


def present_pickles() -> dict[str, tuple[bytes, pickles.Leaves]]:
    """The same things as the release has pickled, as this code pickles them."""
    things = {name: pickle.loads(pickled) for name, (pickled, _) in RELEASED.items()}
    things |= pickles.handles_of(things["cluster"], things["async cluster"])
    made = {}
    for name, thing in things.items():
        if name.startswith("actor "):
            made[name] = pickles.of_actor_class(name.removeprefix("actor raycons.")), {}
        elif not name.startswith("call "):
            made[name] = cloudpickle.dumps(thing), RELEASED[name][1]
        elif "." not in thing[0].__qualname__:  # Ray's pickle of an actor's class has its methods
            made[name] = cloudpickle.dumps(thing), {}
    for function in (tasks.carry_out, tasks.load):
        task = tasks.remote_task(function, 0)._function
        made[f"task around {function.__name__}"] = pickles.references(task), {}
    instance = tasks.remote_instance().__ray_metadata__.modified_class
    made["actor around an instance"] = pickles.references(instance), {}
    made["timeout"] = cloudpickle.dumps(OutcomeUnknown.timed_out("too late")), {}
    for path in MOVED.values():
        if path.startswith(("features.", "runtime.", "util.")):  # these travel through Ray
            made[path] = cloudpickle.dumps(resolve_name(f"raycons.{path}")), {}
    # A user's task names in its pickle what its code and annotations use.
    for line in Path(__file__).with_name("interface.txt").read_text().splitlines():
        if exported := re.match(r"(?:async )?(raycons(?:\.aio)?:[a-zA-Z]\w*)(?:\(|$)", line):
            thing = resolve_name(exported[1])
            if inspect.isclass(thing) or inspect.isfunction(thing):
                made[exported[1]] = cloudpickle.dumps(thing), {}
    coordinator = ray.remote(batch_coordinator.coordinator_class())
    made["marked coordinator"] = pickles.references(coordinator.__ray_metadata__.modified_class), {}
    return made
