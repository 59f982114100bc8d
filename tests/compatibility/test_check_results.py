"""The pickled results of `check` from each release load, replay and display."""

import pickle
from pathlib import Path

import pytest

from tests import releases
from tests.compatibility.check_results import contents

COMMITS = releases.RELEASES[releases.RELEASES.index("623ccbae") :]  # 0.4.0 has no `Node`


@pytest.mark.sampled(2)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("commit", COMMITS[1:])
def test_the_results_of_nodes_load_and_display(commit: str, tmp_path: Path) -> None:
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
    assert invariants == ["agreement", "linearizability", "progress"]


@pytest.mark.sampled(2)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("commit", COMMITS)
def test_the_result_of_a_variant_loads_and_displays(commit: str, tmp_path: Path) -> None:
    release, path = releases.check_out(commit, tmp_path / "release"), tmp_path / "result.pickle"
    releases.run(release, "tests.compatibility.variant_result", str(path))
    result, program = pickle.loads(path.read_bytes())
    # The program now names the window of that release, which is no longer the default.
    text = str(result).replace("max_inflight_messages=8, ", "")
    assert not result and program in text and "svg" in result._repr_html_()
    assert pickle.loads(path.read_bytes())[0] == result
