"""Modules are loaded at their first use, and only by the processes that need them."""

import graphlib
import subprocess
import sys

import grimp
import pytest

PROGRAM = """
import sys
import raycons

assert not {"ray", "raycons.aio"} & sys.modules.keys()
raycons.aio.start, raycons.verify.check, raycons.charts.__all__, raycons.trace.record
"""
ALL_COMMANDS = """
from raycons.cli.main import cli

for name in cli.list_commands(None):
    cli.get_command(None, name)
"""


@pytest.mark.usefixtures("processes")
def test_the_public_modules_need_no_import_of_their_own() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=120)


def loaded_by(*statements: str) -> set[str]:
    """The names of the loaded modules, without the former names of those that have moved."""
    names = "print(*(getattr(it, '__name__', name) for name, it in [*sys.modules.items()]))"
    program = "\n".join([*statements, "import sys", names])
    printed = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=120)
    return set(printed.splitlines()[-1].split())


@pytest.mark.usefixtures("processes")
def test_clients_load_no_engine() -> None:
    """It takes as long to import as all the rest of theirs."""
    loaded = loaded_by("from raycons import *", "from raycons.aio import *")
    assert "raycons.features.api.blocking" in loaded
    assert not loaded & {"raycons.runtime.member.process.lifecycle", "raycons.runtime.member.shell"}


@pytest.mark.usefixtures("processes")
def test_only_the_process_of_a_gateway_loads_the_gateway() -> None:
    loaded = loaded_by(
        "import raycons.aio, raycons.features.durable_actors.handles, raycons.selftest.chaos.run",
        "import raycons.runtime.cluster.supervision.supervising",
        "import raycons.runtime.member.process.lifecycle",
        ALL_COMMANDS,
    )
    of_etcd = {
        name for name in loaded if name.startswith(("raycons.features.etcd.", "h11", "hpack"))
    }
    assert {name for name in of_etcd if ".hosting" not in name} == {
        "raycons.features.etcd.settings"
    }
    assert "raycons.features.etcd.hosting.process" not in loaded


@pytest.mark.quick
@pytest.mark.usefixtures("processes")
def test_the_help_loads_no_command() -> None:
    loaded = loaded_by("from raycons.cli.main import run", "run(['--help'])")
    assert sum(name.startswith("raycons") for name in loaded) <= 27
    assert not loaded & {"ray", "numpy", "asyncio", "msgspec"}


@pytest.mark.quick
@pytest.mark.usefixtures("processes")
def test_a_member_loads_only_what_it_runs() -> None:
    loaded = loaded_by(
        "import raycons.lab.experiments.actor, raycons.runtime.member.process.lifecycle"
    )
    unused = {"runtime.client", "trace", "verify", "runtime.member.caspaxos"}
    assert not loaded & {"numpy", *(f"raycons.{name}" for name in unused)}
    assert sum(name.startswith("raycons") for name in loaded) <= 307


@pytest.mark.slow
def test_no_modules_import_each_other_in_a_circle() -> None:
    graph = grimp.build_graph("raycons", exclude_type_checking_imports=True, cache_dir=None)
    # The class of an actor, which Ray pickles by value, imports from its own module.
    imports = {
        name: graph.find_modules_directly_imported_by(name) - {name} for name in graph.modules
    }
    graphlib.TopologicalSorter(imports).prepare()  # raises CycleError, with the circle
