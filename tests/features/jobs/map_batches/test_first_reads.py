"""A program reads its first footers in many threads at once."""

import subprocess
import sys

import pytest

PROGRAM = """
import os, sys, threading
from concurrent.futures import ThreadPoolExecutor
import msgspec
from raycons.features.jobs.maps.provenance import CodeVersion
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.map_batches.core.format import Failure, Footer, Round, decode
from raycons.features.jobs.input_files.file import File

code = CodeVersion.of(BatchSpec("a", 1))
footer = Footer(File("/a", 1, "x"), 0, 1, ((0, 1),), (code,), (Failure(1, "bad"),), Round(code))
data, together = msgspec.json.encode(footer), threading.Barrier(16)

def read(_):
    together.wait()
    return decode(data, Footer, "a file")

for _ in range(30):
    if not (child := os.fork()):
        sys.setswitchinterval(1e-6)
        os._exit([*ThreadPoolExecutor(16).map(read, range(16))] != [footer] * 16)
    assert os.waitpid(child, 0)[1] == 0
"""


@pytest.mark.usefixtures("processes")
def test_the_interpreter_does_not_crash() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=120)
