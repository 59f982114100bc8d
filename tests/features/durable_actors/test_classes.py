"""What the decorator leaves of a class, without Ray."""

import copyreg
import dataclasses
import inspect
import pickle
from typing import Any

import cloudpickle
import pytest
import ray

import raycons
from raycons.features.durable_actors.classes import method_options
from raycons.features.durable_actors.handles import DurableActor, DurableClass


@raycons.durable(version=3)
@dataclasses.dataclass
class Budget:
    """Money."""

    LIMIT = 7
    _version = "of the user"
    left: int = 100

    @staticmethod
    def parse(text: str) -> int:
        return int(text)

    @ray.method(num_returns=2, max_task_retries=0)
    def both(self) -> tuple[int, int]:
        return self.left, self.left

    def is_like(self, other: object) -> bool:
        return isinstance(other, Budget) and other.left == self.left


def test_the_decorated_class_can_be_used_as_before() -> None:
    decorated: Any = Budget
    assert (decorated.LIMIT, decorated._version, decorated.parse("3")) == (7, "of the user", 3)
    assert (decorated.__name__, decorated.__doc__, decorated.__module__) == (
        "Budget",
        "Money.",
        __name__,
    )
    assert list(inspect.signature(decorated).parameters) == ["left"]
    assert dataclasses.fields(decorated)[0].name == "left"
    assert decorated | None == decorated.__wrapped__ | None
    with pytest.raises(AttributeError, match="'Budget' has no attribute 'limit'"):
        _ = decorated.limit
    with pytest.raises(raycons.BadArgument, match=r"Budget\.options\(name=\.\.\.\)\.remote"):
        decorated()

    decorated.LIMIT = 8
    assert decorated.__wrapped__.LIMIT == 8  # so an actor that is made now has it, too
    decorated.LIMIT = 7


def test_classes_inherit_from_a_durable_one() -> None:
    class Savings(Budget):  # type: ignore[misc, valid-type]
        def is_like(self, other: object) -> bool:
            return Budget.is_like(self, other) and super().is_like(other)

    savings: Any = Savings(5)
    assert savings.is_like(Savings(5))
    assert isinstance(savings, Budget)  # type: ignore[arg-type]
    assert issubclass(Savings, Budget)  # type: ignore[arg-type]
    assert not isinstance(5, Budget)  # type: ignore[arg-type]
    assert raycons.durable(Savings).LIMIT == 7


def test_a_class_calls_the_methods_of_its_parent_by_name() -> None:
    @raycons.durable
    class Account:
        def __init__(self, left: int, limit: int) -> None:
            self.left, self.limit = left, limit

        def __restore__(self) -> None:
            self._opened = True

    class Savings(Account):  # type: ignore[misc, valid-type]
        def __init__(self) -> None:
            Account.__init__(self, 5, 1)  # type: ignore[misc, arg-type, call-arg]
            Account.__restore__(self)  # type: ignore[attr-defined]

    assert vars(Savings()) == {"left": 5, "limit": 1, "_opened": True}


def test_the_class_is_stored_as_released_versions_read_it() -> None:
    state = Budget.__getstate__()
    assert (state["_kind"], state["_version"], state["_options"]) == (Budget.__wrapped__, 3, {})
    stored = copyreg.__newobj__(DurableClass)  # type: ignore[attr-defined]
    stored.__setstate__(state)
    assert stored.LIMIT == 7
    assert pickle.loads(cloudpickle.dumps(Budget.options(name="a"))).__durable__ == (
        3,
        {"name": "a"},
    )


def test_options_of_methods_reach_their_calls() -> None:
    options = method_options(Budget.__wrapped__)
    assert options == {"both": {"num_returns": 2, "max_task_retries": 0}}
    handle = DurableActor("prod", "a", "Budget", ("both",), None, 0, options)
    assert handle.both._options == options["both"]
    assert handle.both.options(num_returns=1)._options["num_returns"] == 1
    again = pickle.loads(pickle.dumps(handle))
    assert again == handle
    assert again.both._options == options["both"]
    with pytest.raises(raycons.BadArgument, match=r"'io' is not supported.* one call at a time"):
        handle.both.options(concurrency_group="io")


def test_the_concurrency_group_of_a_method_is_ignored(caplog: pytest.LogCaptureFixture) -> None:
    class Server:
        @ray.method(concurrency_group="io")
        def read(self) -> None: ...

    assert method_options(raycons.durable(Server).__wrapped__) == {}
    assert "method=Server.read option=concurrency_group" in caplog.text


def test_a_class_whose_methods_keep_state_in_a_variable_is_refused() -> None:
    total = 0

    class Counter:
        def add(self) -> None:
            nonlocal total
            total += 1

    class Cache(Counter):
        def __restore__(self) -> None:
            nonlocal total
            total = 0

    with pytest.raises(raycons.BadArgument, match="assign total, which a restart would lose"):
        raycons.durable(Counter)
    raycons.durable(Cache)
    raycons.durable(type("Decorated", (), {"count": Counter.add}))  # as by a decorator's wrapper
