"""A member that uses actor calls learns of a peer's death without Ray's delay."""

import os
import subprocess
import sys

import pytest
import ray

from raycons.runtime.member.ray_support.broken_calls import (
    DEATH_INFO_WAIT,
    fail_broken_calls_at_once,
)
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name
from tests.runtime.cluster.cluster_factory import ClusterFactory

# Ray's own wait is an hour here, so the test does not depend on the host's speed.
PROGRAM = """
import os, ray
from raycons.runtime.member.ray_support.broken_calls import (
    DEATH_INFO_WAIT, fail_broken_calls_at_once
)

os.environ[DEATH_INFO_WAIT] = "3600000"
ray.init("local", include_dashboard=False, _system_config={"health_check_period_ms": 4321})

@ray.remote(num_cpus=0, max_restarts=-1)
class Peer:
    def __init__(self):
        del os.environ[DEATH_INFO_WAIT]
        fail_broken_calls_at_once()

    def die(self):
        os.kill(os.getpid(), 9)

    def call(self, other):
        try:
            ray.get(other.die.remote())
        except ray.exceptions.ActorUnavailableError:
            return ray._config.health_check_period_ms()

one, other = Peer.remote(), Peer.remote()
assert ray.get(one.call.remote(other), timeout=60) == 4321
"""


@pytest.mark.usefixtures("processes")
def test_a_broken_call_fails_at_once_and_other_settings_stay() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=150)


def test_members_have_the_setting_and_the_driver_does_not(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(replicas=1, transport="actor", storage="memory")
    member = ray.get_actor(member_name(cluster.name, 1), namespace=NAMESPACE)
    setting = member.__ray_call__.remote(lambda _: os.environ.get(DEATH_INFO_WAIT))
    assert ray.get(setting, timeout=60) == "0"
    assert DEATH_INFO_WAIT not in os.environ


def test_a_ray_without_these_internals_only_causes_a_warning(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv(DEATH_INFO_WAIT, "0")
    monkeypatch.delattr("ray._raylet.Config")
    fail_broken_calls_at_once()
    assert "slow-failure-detection" in caplog.text
