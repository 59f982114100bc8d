"""One real cluster, while Ray loses calls, disks fail and members are killed."""

import json

import pytest

from tests.cli.sandbox import Sandbox

KINDS = ("slow-disk", "hung-disk", "bad-disk", "kill")
MINUTES = 0.5
SEED = 1


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_cluster_by_actor_calls_survives_bad_disks_and_lost_calls(sandbox: Sandbox) -> None:
    told = ("--faults", ",".join(KINDS), "--seed", str(SEED), "--format", "json")
    done = sandbox.run(
        *("chaos", "--transport", "actor", "--ray-failures", "1", "--minutes", str(MINUTES)),
        *told,
        timeout_s=250,
    )
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    report = json.loads(done.stdout)
    assert [proof for proof in report["proofs"] if not proof["holds"]] == []
    assert len(report["proofs"]) == 13
    assert report["ray_failures_percent"] == 1
    # Each comes before any comes again, so one at least is of a disk; slow rounds leave some out.
    assert len({one["kind"] for one in report["faults"]}) >= 2
    assert report["acknowledged"] > 300
    assert report["recorded"] > 150
