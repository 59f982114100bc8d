"""The programs in examples/ do each piece of work once."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.sandbox import Sandbox

KILLER = Path(__file__).parent.parent.parent / "examples" / "killer.py"


@pytest.mark.long
@pytest.mark.timeout(300)
def test_each_order_counts_once_whatever_is_killed(sandbox: Sandbox) -> None:
    done = subprocess.run(
        [sys.executable, KILLER, "60", "3"],
        env=sandbox.environment,
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "killed " in done.stdout  # a quick machine may finish the orders before the next kill
    assert "60 orders with 120 pieces, each counted once" in done.stdout
