"""New versions of a durable actor's class take over the state of the old ones."""

import contextlib
import os
import pickle
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import NAMESPACE, kill_program, ray_name, running_programs
from raycons.features.durable_actors import listing
from raycons.features.durable_actors.handles import DurableActor
from raycons.features.durable_actors.host import Host
from raycons.runtime.serialization.pickles import dumps, loads
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("upgrades"))
    yield cluster_factory.start(storage="memory", replicas=1)
    cluster_factory.clear()


def test_new_code_meets_old_state(cluster: Cluster) -> None:
    class Old:
        def __init__(self) -> None:
            self.sold = 1

        def look(self) -> dict[str, Any]:
            return vars(self)

    class New(Old):
        def __init__(self, rate: float = 0.5) -> None:
            self.sold = 1
            self.rate = rate

        def __upgrade__(self, version: int) -> None:
            self.sold += 100 + version

    New.__name__ = Old.__name__ = "Shop"
    options = {"name": "shop", "cluster": cluster.name, "num_cpus": 0}
    old = raycons.durable(version=2)(Old).options(**options).remote()
    assert ray.get(old.look.remote()) == {"sold": 1}
    new = raycons.durable(version=3)(New).options(**options).remote()
    assert ray.get(new.look.remote()) == {"sold": 103, "rate": 0.5}


def test_an_upgrade_that_failed_is_made_by_the_next_attempt(cluster: Cluster) -> None:
    class Old:
        def __init__(self) -> None:
            self.sold = 1

        def look(self) -> dict[str, Any]:
            return vars(self)

    class Broken(Old):
        def __upgrade__(self, version: int) -> None:
            raise ValueError(f"not from {version}")

    class Mended(Old):
        def __init__(self, rate: float = 0.5) -> None:
            self.sold = 1
            self.rate = rate

        def __upgrade__(self, version: int) -> None:
            self.sold += 100 + version

    for kind in (Old, Broken, Mended):
        kind.__name__ = "Stand"
    options = {"name": "stand", "cluster": cluster.name, "num_cpus": 0}
    old = raycons.durable(version=2)(Old).options(**options).remote()
    assert ray.get(old.look.remote()) == {"sold": 1}
    broken = raycons.durable(version=3)(Broken).options(**options).remote()
    with pytest.raises(ray.exceptions.ActorDiedError, match="not from 2"):
        ray.get(broken.look.remote())
    again = raycons.durable(version=2)(Old).options(**options).remote()
    assert ray.get([again.look.remote(), old.look.remote()]) == [{"sold": 1}] * 2
    mended = raycons.durable(version=3)(Mended).options(**options).remote()
    assert ray.get(mended.look.remote()) == {"sold": 103, "rate": 0.5}


def test_a_call_during_an_upgrade_that_fails_is_answered_by_the_old_version(
    cluster: Cluster, tmp_path: Path
) -> None:
    class Old:
        def __init__(self) -> None:
            self.sold = 0

        def sell(self) -> int:
            self.sold += 1
            if self.sold == 2:
                (tmp_path / "called").touch()
            return self.sold

    class Broken(Old):
        def __upgrade__(self, version: int) -> None:
            (tmp_path / "upgrades").touch()
            while not (tmp_path / "called").exists():
                time.sleep(0.01)
            raise ValueError("a bug")

    Broken.__name__ = Old.__name__ = "Cart"
    options = {"name": "cart", "cluster": cluster.name, "num_cpus": 0}
    old = raycons.durable(Old).options(**options).remote()
    assert ray.get(old.sell.remote()) == 1
    raycons.durable(version=1)(Broken).options(**options).remote()
    eventually((tmp_path / "upgrades").exists, within_s=30, what="the upgrade has begun")
    assert ray.get([old.sell.remote(), old.sell.remote()], timeout=60) == [2, 3]


def test_an_older_version_that_starts_does_not_interrupt_an_upgrade(
    cluster: Cluster, tmp_path: Path
) -> None:
    class Old:
        def __init__(self) -> None:
            self.sold = 1

        def look(self) -> dict[str, Any]:
            return vars(self)

    class New(Old):
        def __upgrade__(self, version: int) -> None:
            (tmp_path / "upgrades").touch()
            while not (tmp_path / "go").exists():
                time.sleep(0.01)
            self.sold += 100 + version

    New.__name__ = Old.__name__ = "Kiosk"
    options = {"name": "kiosk", "cluster": cluster.name, "num_cpus": 0}
    ray.get(raycons.durable(version=2)(Old).options(**options).remote().look.remote())
    new = raycons.durable(version=3)(New).options(**options).remote()
    eventually((tmp_path / "upgrades").exists, within_s=30, what="the upgrade has begun")
    copy: Any = ray.remote(Host)  # as the cluster's supervisor starts it after a loss of Ray
    late = copy.options(num_cpus=0).remote(cluster.name, "kiosk", Old, 2, b"not revived here")
    advice = "this is version 2: use the newer.* roll back .*version=4.* actors delete kiosk --name"
    with pytest.raises(ray.exceptions.ActorDiedError, match=advice):
        ray.get(late.call.remote(b""))
    (tmp_path / "go").touch()
    assert ray.get(new.look.remote()) == {"sold": 103}


def test_an_upgrade_that_was_killed_leaves_the_old_version_usable(
    cluster: Cluster, tmp_path: Path
) -> None:
    class Old:
        def __init__(self) -> None:
            self.sold = 1

        def look(self) -> dict[str, Any]:
            return vars(self)

    class New(Old):
        def __upgrade__(self, version: int) -> None:
            (tmp_path / "upgrades").touch()
            time.sleep(600)

    New.__name__ = Old.__name__ = "Booth"
    options = {"name": "booth", "cluster": cluster.name, "num_cpus": 0}
    ray.get(raycons.durable(version=2)(Old).options(**options).remote().look.remote())
    raycons.durable(version=3)(New).options(**options).remote()
    eventually((tmp_path / "upgrades").exists, within_s=30, what="the upgrade has begun")
    kill_program(cluster.name, "booth")  # as when the whole of Ray ends
    eventually(
        lambda: "booth" not in running_programs(cluster.name),
        within_s=10,
        what="both versions have ended",
    )
    old = raycons.durable(version=2)(Old).options(**options).remote()
    assert ray.get(old.look.remote()) == {"sold": 1}


def test_a_name_is_free_if_the_first_object_could_not_be_created(cluster: Cluster) -> None:
    class Broken:
        def __init__(self) -> None:
            raise ValueError("no goods")

        def look(self) -> int:
            return 1

    class Other:
        def look(self) -> int:
            return 2

    options = {"name": "stall", "cluster": cluster.name, "num_cpus": 0}
    broken = raycons.durable(version=1)(Broken).options(**options).remote()
    with pytest.raises(ray.exceptions.ActorDiedError, match="no goods"):
        ray.get(broken.look.remote())
    assert "stall" not in [actor.name for actor in listing.actors(cluster)]
    assert ray.get(raycons.durable(Other).options(**options).remote().look.remote()) == 2


def test_a_handle_in_a_field_reaches_the_next_version(cluster: Cluster) -> None:
    class Old:
        def look(self) -> str:
            return "old"

    class New:
        def look(self) -> str:
            return "new"

        def more(self) -> str:
            return "more"

    class Shop:
        def __init__(self, till: Any) -> None:
            self.till = till

        def ask(self, method: str) -> str:
            return ray.get(getattr(self.till, method).remote())  # type: ignore[no-any-return]

        def handle(self) -> Any:
            return self.till

        def pid(self) -> int:
            return os.getpid()

    def ask(method: str) -> str | None:
        with contextlib.suppress(ray.exceptions.ActorDiedError):  # Ray may not yet know
            return ray.get(shop.ask.remote(method))  # type: ignore[no-any-return]
        return None

    New.__name__ = Old.__name__ = "Till"
    options = {"name": "till", "cluster": cluster.name, "num_cpus": 0}
    till = raycons.durable(Old).options(**options).remote()
    options["name"] = "shop with till"
    shop = raycons.durable(Shop).options(**options).remote(till)
    assert ask("look") == "old"
    options["name"] = "till"
    raycons.durable(version=1)(New).options(**options).remote()
    eventually(lambda: ask("look") == "new", within_s=10, what="the field has the new version")
    os.kill(ray.get(shop.pid.remote()), signal.SIGKILL)
    assert ask("more") == "more"
    assert ray.get(ray.get(shop.handle.remote()).more.remote()) == "more"


def test_a_handle_that_the_first_version_stored_opens(cluster: Cluster) -> None:
    class Till:
        def look(self) -> str:
            return "look"

    class Stored:
        """Pickles as a handle did then."""

        def __reduce__(self) -> tuple[Any, ...]:
            return DurableActor, (till._host, till._label, ("look",))

    till = raycons.durable(Till).options(name="a/b", cluster=cluster.name, num_cpus=0).remote()
    stored = pickle.dumps(Stored(), 2)
    opened = loads(stored.replace(b"features.durable_actors.handles", b"programs.actors"))
    assert ray.get(opened.look.remote()) == "look"
    # Since then, handles in fields have only names, which also open in another Ray.
    assert b"ActorHandle" not in dumps(opened)


def test_only_older_versions_of_a_program_are_ended(cluster: Cluster) -> None:
    class Idle:
        def ready(self) -> bool:
            return True

    kind: Any = ray.remote(Idle)
    copies = [
        kind.options(
            num_cpus=0, name=ray_name(cluster.name, "idle", version), namespace=NAMESPACE
        ).remote()
        for version in (1, 2, 3)
    ]
    ray.get([copy.ready.remote() for copy in copies])
    kill_program(cluster.name, "idle", before=2)
    eventually(
        lambda: sorted(running_programs(cluster.name)["idle"]) == [2, 3],
        within_s=10,
        what="only the first has ended",
    )
