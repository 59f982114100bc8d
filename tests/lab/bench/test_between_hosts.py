"""`raycons bench failover --between-hosts`."""

import json
import subprocess
import sys

import pytest
from click.testing import CliRunner

from raycons.cli.bench.failovers import failover
from raycons.lab.chaos.namespaces import missing_requirement

MISSING = missing_requirement("ip", "etcd")


@pytest.mark.parametrize(
    "option", ["--name=prod", "--fault=transfer", "--replicas=5", "--election-timeout-ms=12"]
)
def test_options_that_do_not_apply_to_etcd_are_refused(option: str) -> None:
    result = CliRunner().invoke(failover, ["--between-hosts", option])
    assert str(result.exception).startswith("--between-hosts")


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.usefixtures("processes")
@pytest.mark.skipif(bool(MISSING), reason=MISSING or "none")
def test_both_systems_are_measured() -> None:
    words = "bench", "failover", "--between-hosts", "--trials=2", "--format=json"
    report = json.loads(subprocess.check_output([sys.executable, "-m", "raycons", *words]))
    assert len(report["failover_ms"]["samples"]) == len(report["etcd_failover_ms"]["samples"]) == 2
