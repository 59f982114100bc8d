"""The archive of a real cluster shows its batches, while it runs and after its end."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import raycons
from tests.features.archive.test_status import shown
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

WITHOUT_RAY = "import sys; sys.modules['ray'] = None; from raycons.cli.main import main; main()"


def counts(said: Any) -> list[tuple[Any, ...]]:
    return [(it["name"], it["state"], it["done"], it["failed"]) for it in said["batches"] or ()]


def test_batches_are_shown_while_the_owner_runs_and_after_its_end(
    cluster_factory: ClusterFactory, archive: Path
) -> None:
    cluster = cluster_factory.start(archive=archive, replicas=1)
    cluster.map("first", int, ["1", "two"]).watch(timeout=120)
    first = ("first", "finished", 1, 1)
    eventually(lambda: counts(json.loads(shown(archive, "--format", "json"))) == [first])
    assert " is running on " in shown(archive)
    cluster.map("last", int, ["1"]).watch(timeout=120)
    raycons.stop(cluster_factory.name)

    command = [sys.executable, "-c", WITHOUT_RAY, "status", "--archive", str(archive)]
    said = json.loads(subprocess.check_output([*command, "--format", "json"], timeout=120))
    assert (said["cluster"], said["run"]) == (cluster_factory.name, 1)
    assert (said["owner"], said["complete"]) == ("stopped", True)
    assert counts(said) == [first, ("last", "finished", 1, 0)]
    raycons.stop(cluster_factory.name, destroy=True)
    assert [each.name for each in archive.iterdir()] == ["claims"]
