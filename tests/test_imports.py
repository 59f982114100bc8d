"""After `import raycons`, the public modules are loaded at their first use."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import sys
import raycons

assert not {"ray", "raycons.aio"} & sys.modules.keys()
raycons.aio.start, raycons.verify.check, raycons.charts.__all__, raycons.trace.record
"""


def test_the_public_modules_need_no_import_of_their_own() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=120)
