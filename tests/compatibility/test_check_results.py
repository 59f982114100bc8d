"""The pickled results of `check` from each release load, replay and display."""

from __future__ import annotations

import pickle
from pathlib import Path

import pytest

from tests import releases
from tests.compatibility.check_results import contents

FIRST = "7500a4f1"  # the first release that can check a `Node`


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("commit", [FIRST, "48d14663"])
def test_the_pickled_results_of_a_release_load_and_display(commit: str, tmp_path: Path) -> None:
    release, path = releases.check_out(commit, tmp_path / "release"), tmp_path / "results.pickle"
    releases.run(release, "tests.compatibility.check_results", str(path))
    invariants = []
    for result, expected in pickle.loads(path.read_bytes()):
        assert contents(result) == contents(pickle.loads(pickle.dumps(result))) == expected
        assert result.remarks == [] and "1 seed" in str(result)
        for found in result.violations:
            invariants.append(found.invariant)
            assert found.replay().check().invariant == found.invariant
            assert "import raycons" in result._repr_html_()
    assert invariants[:3] == ["agreement", "linearizability", "progress"] and len(invariants) == 4
