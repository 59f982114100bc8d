"""A Ray that raycons starts does not query the metadata services of clouds.

No test sends such a request, even if it fails. One replaces `requests.get`, and the others have a
home directory that turns Ray's lookup off (`tests/environment.py`).
"""

import json
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import psutil
import pytest

from raycons.runtime.ray_internals import command, patches
from tests.cli.sandbox import TIMEOUT_S, Sandbox

# What Ray's API server does at its start, in a home directory without that file.
API_SERVER = """
import sys
from unittest import mock
from ray._common.usage import usage_lib

with mock.patch("requests.get") as get:
    usage_lib.get_cluster_config_to_report(__file__ + ".missing")
print(__name__, *sys.argv[1:], get.call_count)
"""

PROGRAM = """
import contextlib, pathlib, psutil
from raycons.lab.chaos.nodes import LocalNodes
from raycons.runtime.cluster.ray_connection.connecting import start_local_ray

with contextlib.ExitStack() as stack:
    {start}
    for child in psutil.Process().children():
        print(*child.cmdline())
"""
# Ray reports once that usage statistics are off. Without a scheme, that fails before it is sent.
REAL_SERVER = {"ALL_RAY_SERVICES": "1", "RAY_USAGE_STATS_REPORT_URL": "nowhere"}
STARTS = {
    "private": "start_local_ray()",
    "nodes": "stack.enter_context(LocalNodes(pathlib.Path.cwd(), 1))",
}


def is_wrapped(lines: list[str]) -> bool:
    (server,) = (line for line in lines if "/dashboard/dashboard.py" in line)
    return f"{command.__file__} {command._API_SERVER}" in server


@pytest.mark.usefixtures("processes")
def test_the_api_server_makes_no_requests(tmp_path: Path) -> None:
    from ray._private import services

    script = tmp_path / "dashboard/dashboard.py"
    script.parent.mkdir()
    script.write_text(API_SERVER)

    def run(words: list[str], kind: str) -> list[str]:
        return subprocess.check_output(words, text=True, timeout=TIMEOUT_S).split()

    words = [sys.executable, str(script), "--port=1"]
    with mock.patch.object(services, "start_ray_process", run):
        with ExitStack() as undo:
            patches.skip_cloud_detection(undo)
            assert services.start_ray_process(words, "dashboard") == ["__main__", "--port=1", "0"]
        assert services.start_ray_process(words, "dashboard")[-1] != "0"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", STARTS)
def test_a_program_starts_the_api_server_through_raycons(sandbox: Sandbox, name: str) -> None:
    output = subprocess.check_output(
        [sys.executable, "-c", PROGRAM.format(start=STARTS[name])],
        env=sandbox.environment | REAL_SERVER,
        cwd=sandbox.root,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert is_wrapped(output.splitlines())


def test_up_starts_the_api_server_through_raycons(sandbox: Sandbox) -> None:
    sandbox.environment |= REAL_SERVER
    sandbox.json("up", "--replicas", "1", "--storage", "memory")
    head = json.loads((sandbox.root / "data/local-ray.json").read_bytes())["pid"]
    assert is_wrapped([" ".join(it.cmdline()) for it in psutil.Process(head).children()])
