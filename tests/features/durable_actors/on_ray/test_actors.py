"""Durable actors on a real Ray: killed, replaced by newer copies, and restored."""

import contextlib
import enum
import json
import os
import signal
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.cli.main import run
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import kill_program, program_key, running_programs
from raycons.features.durable_actors import listing
from raycons.features.durable_actors.host import CallHeader, Host, encode_header
from raycons.features.durable_actors.order import MISSING_S
from raycons.runtime.serialization.pickles import loads
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually


@pytest.fixture(scope="module")
def cluster_factory(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ClusterFactory]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("actors"))
    yield cluster_factory
    cluster_factory.clear()


@pytest.fixture(scope="module")
def cluster(cluster_factory: ClusterFactory) -> Cluster:
    return cluster_factory.start(replicas=3)


@pytest.fixture(autouse=True)
def _no_actor_remains(cluster: Cluster) -> Iterator[None]:
    yield
    with raycons.connect(cluster.name) as handle:
        for name in running_programs(cluster.name):
            listing.delete(handle, name)


def accounts(version: int = 0) -> Any:
    """A class, made anew so that Ray sends all of it to its workers."""

    @raycons.durable(version=version, num_cpus=0)
    class Accounts:
        def __init__(self, first: int = 100) -> None:
            self.total = first
            self.history: list[int] = []
            self.balances: raycons.Map[str, int] = raycons.Map()

        def __restore__(self) -> None:
            self._answers = {"total": self.total}

        def spend(self, amount: int) -> int:
            self.history.append(amount)
            if amount > self.total:
                raise ValueError("too little left")
            self.total -= amount
            self._answers["total"] = self.total
            return self.total

        def deposit(self, who: str, amount: int) -> int:
            self.balances[who] = self.balances.get(who, 0) + amount
            return self.balances[who]

        def look(self) -> tuple[int, list[int], dict[str, int], int]:
            return self.total, self.history, dict(self.balances), self._answers["total"]

        async def wait(self) -> int:
            import asyncio

            await asyncio.sleep(0)
            self.total += 1
            return self.total

        def pid(self) -> int:
            return os.getpid()

        def die_once(self, trace: str) -> int:
            self.total -= 1
            if not os.path.exists(trace):
                with open(trace, "w"):
                    os.kill(os.getpid(), signal.SIGKILL)
            return self.total

        def keep_a_lock(self) -> None:
            import threading

            self.total = 0
            self.lock = threading.Lock()

        def large(self) -> bytes:
            self.total = 0
            return bytes(1 << 20)

    return Accounts


def test_fields_outlive_the_process_and_a_method_that_raises_changes_nothing(
    cluster: Cluster,
) -> None:
    actor = accounts().options(name="money", cluster=cluster.name).remote(50)
    assert ray.get(actor.spend.remote(3)) == 47
    assert ray.get([actor.deposit.remote("ada", 1) for _ in range(10)]) == [*range(1, 11)]
    with pytest.raises(ValueError, match="too little left"):
        ray.get(actor.spend.remote(1000))
    assert ray.get(actor.look.remote()) == (47, [3], {"ada": 10}, 47)
    os.kill(ray.get(actor.pid.remote()), signal.SIGKILL)
    assert ray.get(actor.look.remote()) == (47, [3], {"ada": 10}, 47)
    again = accounts().options(name="money", cluster=cluster.name).remote(1)
    assert ray.get(again.wait.remote()) == 48


def test_the_timeout_of_a_start_does_not_limit_later_ones(cluster: Cluster) -> None:
    timed = accounts().options(name="timed", cluster=cluster.name, timeout=60)
    assert ray.get(timed.remote(7).spend.remote(3)) == 4
    [stored] = cluster.kv().range(prefix=program_key("timed"))
    assert loads(stored.value).__self__.__durable__[1].keys().isdisjoint({"timeout"})


def test_an_actor_restarts_if_restore_fails_after_a_call_that_raised(
    cluster: Cluster, tmp_path: Path
) -> None:
    @raycons.durable(num_cpus=0)
    class Fragile:
        def __init__(self) -> None:
            self.total = 0

        def __restore__(self) -> None:
            if (tmp_path / "fails").exists():
                (tmp_path / "fails").unlink()
                raise OSError("the disk is away")

        def fail(self) -> None:
            if not (tmp_path / "failed").exists():
                (tmp_path / "failed").touch()
                (tmp_path / "fails").touch()
            self.total += 1
            raise ValueError("after a change")

    actor = Fragile.options(name="fragile", cluster=cluster.name).remote()
    with pytest.raises(ValueError, match="after a change"):
        ray.get(actor.fail.remote(), timeout=30)


class Status(enum.Enum):
    OPEN = 1


def test_classes_of_the_main_program_are_the_same_after_a_restart(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    for _ in "a program", "its next run":
        monkeypatch.setitem(globals(), "Status", enum.Enum("Status", "OPEN", module="__main__"))

        @raycons.durable(num_cpus=0)
        class Door:
            def __init__(self) -> None:
                self.status = Status.OPEN

            def look(self) -> tuple[bool, Status]:
                return self.status is Status.OPEN, self.status

            def pid(self) -> int:
                return os.getpid()

        door = Door.options(name="door", cluster=cluster.name).remote()
        assert ray.get(door.look.remote()) == (True, Status.OPEN)
        os.kill(ray.get(door.pid.remote()), signal.SIGKILL)
        assert ray.get(door.look.remote()) == (True, Status.OPEN)
        kill_program(cluster.name, "door")
        eventually(lambda: not _running(cluster, "door"), within_s=10, what="the name is free")


def test_a_call_takes_effect_once_however_often_it_is_tried(
    cluster: Cluster, tmp_path: Path
) -> None:
    actor = accounts().options(name="retries", cluster=cluster.name).remote()
    assert ray.get(actor.die_once.remote(str(tmp_path / "trace"))) == 99

    @ray.remote(num_cpus=0)
    def order(actor: Any) -> int:
        return ray.get(actor.spend.options(key="order 7").remote(9))  # type: ignore[no-any-return]

    assert ray.get([order.remote(actor), order.remote(actor)]) == [90, 90]
    os.kill(ray.get(actor.pid.remote()), signal.SIGKILL)
    assert ray.get(order.remote(actor)) == 90


def test_an_answer_that_can_no_longer_be_read_is_an_error(cluster: Cluster, tmp_path: Path) -> None:
    @raycons.durable(num_cpus=0)
    class Maker:
        def make(self) -> Any:
            class Fragile:
                def __setstate__(self, state: str) -> None:
                    if (tmp_path / "changed").exists():
                        raise ValueError("made by an older program")

                def __getstate__(self) -> str:
                    return "state"

            return Fragile()

    maker = Maker.options(name="maker", cluster=cluster.name).remote()
    ray.get(maker.make.options(key="a").remote())
    (tmp_path / "changed").touch()
    with pytest.raises(ValueError, match="made by an older program"):
        ray.get(maker.make.options(key="a").remote(), timeout=10)


def test_calls_run_in_order_with_or_without_a_key(cluster: Cluster) -> None:
    actor = accounts().options(name="order", cluster=cluster.name).remote(10**6)
    for amount in range(300):
        key = f"order {amount}" if amount % 2 else ""
        actor.spend.options(key=key).remote(amount)
    amounts = ray.get(actor.look.remote())[1]
    assert amounts == [*range(300)]


def test_the_call_after_one_that_cannot_be_sent_does_not_wait_for_it(cluster: Cluster) -> None:
    actor = accounts().options(name="unsent", cluster=cluster.name).remote()
    ray.get(actor.spend.remote(1))

    def took_s() -> float:
        began = time.monotonic()
        with pytest.raises(TypeError, match="pickle"):
            actor.spend.remote(threading.Lock())
        ray.get(actor.spend.remote(1))
        return time.monotonic() - began

    assert any(took_s() < MISSING_S for _ in range(5))  # a busy host may be late, but not always


def test_a_method_may_wait_for_the_answers_to_earlier_calls(cluster: Cluster) -> None:
    @raycons.durable(num_cpus=0)
    class Follower:
        def __init__(self) -> None:
            self.total = 0

        def add(self) -> int:
            self.total += 1
            return self.total

        def wait(self, answers: list[Any]) -> int:
            return ray.get(answers[-1])  # type: ignore[no-any-return]

    actor = Follower.options(name="follower", cluster=cluster.name).remote()
    for total in 20, 40:  # at the second time, `wait` is known to be fast
        answers = [actor.add.remote() for _ in range(20)]
        assert ray.get(actor.wait.remote(answers), timeout=30) == total


def test_a_stored_handle_finds_its_actor_again(cluster: Cluster) -> None:
    @raycons.durable(num_cpus=0)
    class Shop:
        def __init__(self, till: Any) -> None:
            self.till = till

        def sell(self) -> int:
            return ray.get(self.till.spend.remote(1))  # type: ignore[no-any-return]

        def pid(self) -> int:
            return os.getpid()

        def keep(self, reference: list[Any]) -> None:
            self.kept = reference

        def refer(self, key: str) -> Any:
            return ray.put(key)

    till = accounts().options(name="till", cluster=cluster.name).remote()
    shop = Shop.options(name="shop of till", cluster=cluster.name).remote(till)
    assert ray.get(shop.sell.remote()) == 99
    os.kill(ray.get(shop.pid.remote()), signal.SIGKILL)
    kill_program(cluster.name, "till")  # as in a new Ray, which has no actor with the old id
    eventually(lambda: not _running(cluster, "till"), within_s=10, what="the till has ended")
    assert ray.get(shop.sell.remote(), timeout=30) == 98

    def sold() -> int | None:
        with contextlib.suppress(ray.exceptions.ActorDiedError):  # Ray may not yet know
            return ray.get(shop.sell.remote())  # type: ignore[no-any-return]
        return None

    @ray.remote(num_cpus=0)
    def sell() -> int:
        return ray.get(till.spend.remote(1))  # type: ignore[no-any-return]

    kill_program(cluster.name, "till")  # as after a start that failed
    eventually(lambda: not _running(cluster, "till"), within_s=10, what="the till has ended")
    eventually(lambda: sold() == 97, within_s=10, what="the next call restarts it")

    till = accounts().options(name="till", cluster=cluster.name).remote()
    assert ray.get(sell.remote()) == 96  # Ray stores functions, with the handles in them

    assert ray.get(ray.get(shop.refer.remote("a"))) == "a"  # the actor does not change
    with pytest.raises(raycons.BadArgument, match=r"result of refer cannot be stored.* ObjectRef"):
        ray.get(shop.refer.options(key="a").remote("a"))
    for reference in ray.put(1), till._host:
        with pytest.raises(raycons.BadArgument, match=r"'kept' of Shop cannot be stored.* a Ray "):
            ray.get(shop.keep.remote([reference]))


def test_of_two_copies_only_the_later_one_counts(cluster: Cluster) -> None:
    first = accounts().options(name="twice", cluster=cluster.name).remote()
    assert ray.get(first.spend.remote(1)) == 99
    second = accounts()
    host: Any = ray.remote(Host)
    copy = host.options(num_cpus=0).remote(
        cluster.name, "twice", second.__wrapped__, 0, b"not revived in this test"
    )
    label = first._label
    assert (
        ray.get(copy.call.remote(encode_header(CallHeader(label, "spend", "", "me", 1, 0)), 1))
        == 98
    )
    with pytest.raises(ray.exceptions.ActorDiedError):
        ray.get(first.look.remote())
    assert (
        ray.get(copy.call.remote(encode_header(CallHeader(label, "spend", "", "me", 2, 1)), 1))
        == 97
    )
    ray.kill(copy)


def test_a_replaced_copy_ends_for_good_even_if_its_process_takes_long_to_end(
    cluster: Cluster,
) -> None:
    class Hasty(Host):
        def __init__(self, *arguments: Any) -> None:
            from raycons.features.durable_actors import runner

            runner.EXIT_GRACE_S = 0.001  # far less than Ray needs
            super().__init__(*arguments)

    kind = accounts()
    host: Any = ray.remote(Hasty).options(num_cpus=0, max_restarts=-1, max_task_retries=-1)
    label = f"{kind.__module__}.{kind.__name__}"
    copies = []
    for caller in ("first", "second"):
        copies.append(
            host.remote(cluster.name, "slow end", kind.__wrapped__, 0, b"not revived here")
        )
        ray.get(copies[-1].call.remote(encode_header(CallHeader(label, "pid", "", caller, 1, 0))))
    with pytest.raises(ray.exceptions.ActorDiedError):
        ray.get(copies[0].call.remote(encode_header(CallHeader(label, "pid", "", "first", 2, 1))))
    spend = copies[1].call.remote(encode_header(CallHeader(label, "spend", "", "second", 2, 1)), 1)
    assert ray.get(spend) == 99
    ray.kill(copies[1])


def test_an_actor_restarts_again_if_the_cluster_fails_while_it_loads(
    cluster: Cluster, tmp_path: Path
) -> None:
    class Unlucky(Host):
        def __init__(self, *arguments: Any) -> None:
            from raycons.features.durable_actors import host, runner

            runner.MISSING_S = 600.0  # the call after the restart must not wait for that before it

            async def fail(*_: Any) -> Any:
                raise raycons.errors.Unavailable("no leader for now")

            if (tmp_path / "unlucky").exists():
                (tmp_path / "unlucky").unlink()
                host.start_actor = fail  # type: ignore[assignment]
            super().__init__(*arguments)

    kind = accounts()
    host: Any = ray.remote(Unlucky)
    actor = host.options(num_cpus=0, max_restarts=-1, max_task_retries=-1).remote(
        cluster.name, "unlucky", kind.__wrapped__, 0, b"not revived in this test"
    )
    label = f"{kind.__module__}.{kind.__name__}"
    pid = ray.get(actor.call.remote(encode_header(CallHeader(label, "pid", "", "me", 1, 0))))
    (tmp_path / "unlucky").touch()
    os.kill(pid, signal.SIGKILL)
    spend = actor.call.remote(encode_header(CallHeader(label, "spend", "", "me", 2, 1)), 1)
    assert ray.get(spend, timeout=60) == 99
    ray.kill(actor)


def test_what_cannot_be_stored_is_named_and_changes_nothing(cluster: Cluster) -> None:
    actor = accounts().options(name="bad", cluster=cluster.name).remote(5)
    with pytest.raises(raycons.BadArgument, match="field 'lock' of Accounts cannot be stored"):
        ray.get(actor.keep_a_lock.remote())
    with pytest.raises(raycons.BadArgument, match="the result of large is 10485"):
        ray.get(actor.large.remote())
    assert ray.get(actor.look.remote())[0] == 5
    with pytest.raises(raycons.BadArgument, match="key is 7; expected a string"):
        actor.spend.options(key=7)
    with pytest.raises(raycons.BadArgument, match="key has 1048576 characters; at most 1000"):
        actor.spend.options(key="x" * (1 << 20))
    with pytest.raises(AttributeError, match="no method 'spent'; it has deposit"):
        _ = actor.spent

    @raycons.durable
    class Another:
        def look(self) -> None: ...

    another = Another.options(name="bad", cluster=cluster.name).remote()
    with pytest.raises(raycons.BadArgument, match=r"'bad' is a .*\.Accounts, not a .*\.Another"):
        ray.get(another.look.remote())
    with pytest.raises(raycons.BadArgument, match="needs a name"):
        Another.remote()
    with pytest.raises(raycons.ClusterNotFound, match=r"raycons\.start\('gone'\) creates it"):
        Another.options(name="bad", cluster="gone").remote()
    with pytest.raises(raycons.BadArgument, match="sets max_restarts itself"):
        Another.options(max_restarts=1)
    with pytest.raises(raycons.BadArgument, match=r"call look\.remote"):
        another.look()


def test_classes_that_cannot_be_durable_are_refused() -> None:
    class Stream:
        def numbers(self) -> Iterator[int]:
            yield 1

    with pytest.raises(raycons.BadArgument, match=r"Stream\.numbers is a generator"):
        raycons.durable(Stream)
    with pytest.raises(raycons.BadArgument, match="already a Ray actor"):
        raycons.durable(ray.remote(Stream))
    with pytest.raises(raycons.BadArgument, match="Bag is a dict, whose contents"):
        raycons.durable(type("Bag", (OrderedDict,), {}))
    with pytest.raises(raycons.BadArgument, match="decorates a class"):
        raycons.durable(len)  # type: ignore[call-overload]


def test_actors_come_back_with_their_cluster_and_are_deleted(
    cluster_factory: ClusterFactory, cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    actor = accounts().options(name="a/b", cluster=cluster.name).remote()
    assert ray.get(actor.spend.remote(1)) == 99
    raycons.stop(cluster.name, path=cluster_factory.root)
    assert not _running(cluster, "a/b")
    cluster = cluster_factory.start()
    eventually(lambda: _running(cluster, "a/b"), within_s=30, what="the actor is brought back")
    found = accounts().options(name="a/b", cluster=cluster.name).remote()
    assert ray.get(found.spend.remote(1)) == 98

    assert run(["actors", "--name", cluster.name, "--format", "json"]) == 0
    listed = {each["name"]: each for each in json.loads(capsys.readouterr().out)}
    assert listed["a/b"]["running"]
    assert listed["a/b"]["epoch"] == 2
    assert run(["actors", "--name", cluster.name, "delete", "a/b"]) == 0
    assert run(["actors", "--name", cluster.name, "delete", "a/b"]) == 1
    assert not cluster.kv().range(prefix="raycons/actors/a%2Fb")


def _running(cluster: Cluster, name: str) -> bool:
    return name in running_programs(cluster.name)
