"""A job that the last release began does not see its code as changed after an upgrade."""

import json
from pathlib import Path

import pytest

from tests import releases


@pytest.mark.usefixtures("processes")
def test_a_function_may_mention_the_modules_and_classes_of_raycons(tmp_path: Path) -> None:
    release = releases.check_out(releases.RELEASES[-1], tmp_path / "release")
    before, after = (
        json.loads(releases.run(tree, "tests.compatibility.code_versions"))
        for tree in (release, releases.ROOT)
    )
    assert {"raycons:Kv", "raycons:start", "raycons:Length", "raycons.features.kv"} <= before.keys()
    changed = [path for path in sorted(before) if before[path] != after[path]]
    assert not changed, "\n".join(changed)
