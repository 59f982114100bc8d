"""Saved experiments and sweeps open with all that the release itself reads from them.

The release simulates its experiments during the test. A sweep runs in real time, so
`7500a4f1-sweep` is a frozen sample, which that commit wrote with:

    sweep(protocol=["raft", "caspaxos"], fault=[None, "kill"], clients=2, rtt_ms=5,
          rounds=2, seconds=0.2, trials=1, out=...)
"""

import json
import shutil
from pathlib import Path

import pytest

from raycons.lab import load
from tests import releases
from tests.compatibility.results import contents

FIRST = "7500a4f1"  # the first release that can save an experiment
SWEEP = Path(__file__).with_name(f"{FIRST}-sweep")
UNSAFE = {"CommitsAlone.raycons", "Forgetful.raycons"}
# Wrong results, corrected since: 0.5.0 reported outages where a client only had a higher latency.
CORRECTED = {(FIRST, name, "outages"): {"duration_ms": {}} for name in UNSAFE}


@pytest.mark.sampled(3)
@pytest.mark.usefixtures("processes")
@pytest.mark.filterwarnings("error::UserWarning")  # `load` warns of a file that it skips
@pytest.mark.parametrize("commit", releases.RELEASES[releases.RELEASES.index(FIRST) :])
def test_the_results_of_a_release_open_whole(commit: str, tmp_path: Path) -> None:
    release, folder = releases.check_out(commit, tmp_path / "release"), tmp_path / "saved"
    shutil.copytree(SWEEP, folder / "sweep")
    expected = json.loads(releases.run(release, "tests.compatibility.results", str(folder)))
    opened = {name: load(folder / name) for name in expected}
    for name, saved in opened.items():
        found = contents(saved)
        for table, columns in expected[name].items():
            right = CORRECTED.get((commit, name, table), columns)
            # Later versions may add columns.
            assert {it: found[table][it] for it in right} == right, f"{table} of {name}"
        assert "svg" in saved._repr_html_()

    sweep = opened.pop("sweep")
    assert len(sweep.to_pandas()) == 8 and sweep.samples().failover_ms.count() == 4
    assert "All 4 planned cases were measured" in sweep.report().page.read_text(encoding="utf-8")
    assert {name for name, x in opened.items() if not x.check()} == UNSAFE
