"""Handles that are destroyed after the interpreter has emptied the modules raise nothing."""

import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import pickle, sys
from raycons.runtime.client.background import background
from raycons.features.api import passing, shared_clients
from tests.features.api.test_dropped_handles import fakes, handle_on

passing.join_ray = lambda name, uuid: None
shared_clients.local_host = lambda: "here"
own = handle_on(fakes.Cluster())
own._client.run(lambda client: client.inspect())
arrived = pickle.loads(pickle.dumps(own._cluster))

async def use():
    arrived.client

background().run(use())

# Python empties the modules that are still in use, as in a Ray worker, from the last to the first.
sys.kept = [*sys.modules.values()]
sys.modules["encodings"].handles = own, arrived
"""


@pytest.mark.usefixtures("processes")
def test_the_last_handles_of_a_process_end_in_silence() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (0, "")
