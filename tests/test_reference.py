"""The API reference can be built from the docstrings, and has every public name."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import raycons

SCRIPT = Path(__file__).parent.parent / "docs" / "reference.py"


@pytest.mark.usefixtures("processes")
def test_the_reference_is_built(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, str(SCRIPT), str(tmp_path)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    page = (tmp_path / "raycons.html").read_text()
    missing = {name for name in raycons.__all__ if f'id="{name}"' not in page}
    assert missing <= {"__version__", "errors", "trace"}  # the modules have pages of their own
    for member in ("Kv.put", "Cluster.map", "Lock.lost", "Job.delete", "Transaction.kv"):
        assert f'id="{member}"' in page
    order = [page.index(f'id="{name}"') for name in ("start", "Job", "GiveUp", "Ticket", "Closed")]
    assert order == sorted(order)
    assert 'id="simulate"' in (tmp_path / "raycons" / "trace.html").read_text()
    assert 'id="Experiment.kill"' in (tmp_path / "raycons" / "lab.html").read_text()
    twins = (tmp_path / "raycons" / "aio.html").read_text()
    assert 'id="AsyncCluster.map"' in twins
    assert not re.findall(r"raycons\.(?:features|runtime)[.a-z_]+[A-Z]\w+", page + twins)
    pages = {each.stem for each in (tmp_path / "raycons").iterdir()}
    assert pages == {"aio", "charts", "errors", "lab", "trace", "verify"}
