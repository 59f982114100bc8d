"""A watch of keys that the workload leaves alone is not stuck, but a stuck one is still found."""

import pytest
from msgspec.structs import replace

from raycons.lab.simulation.scenario import draw_seed
from raycons.runtime.member.protocol import LONG_POLL_S
from raycons.selftest.mutants.coordination import contended_locks
from raycons.selftest.simulation.coordination import watcher
from raycons.selftest.simulation.phases import ViolationRecord
from raycons.selftest.simulation.run import LogRun

pytestmark = pytest.mark.slow


def watch_a_quiet_key(monkeypatch: pytest.MonkeyPatch) -> ViolationRecord | None:
    monkeypatch.setattr(watcher, "KEY_RANGES", [(b"k0", None)])
    scenario = contended_locks(draw_seed(1))
    assert scenario.sharing is not None
    sharing = replace(scenario.sharing, clients=1, hands=1, rates={}, hold_s=LONG_POLL_S)
    scenario = replace(scenario, clients=0, rates={}, bends={}, rtt_s=0.0, sharing=sharing)
    return LogRun(1, scenario).execute(1.0).violation


def test_a_watch_without_changes_is_no_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    assert watch_a_quiet_key(monkeypatch) is None


def test_a_watch_that_gets_no_answer_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher.Watcher, "_on_changes", lambda self, result: None)
    violation = watch_a_quiet_key(monkeypatch)
    assert violation is not None and violation.invariant == "progress"
