"""A slow start says in a terminal what it waits for."""

import io
import sys
import time

import pytest

import raycons
from raycons.runtime.cluster import start_notice
from raycons.runtime.cluster.start_notice import FIRST_S, STEP_S, StartNotice, is_watched, waits_for
from raycons.runtime.cluster.supervision.opening import _awaited
from tests.runtime.cluster.cluster_factory import ClusterFactory


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_the_first_line_comes_late_and_only_slow_steps_follow() -> None:
    notice, due_at = StartNotice("ml"), time.monotonic() + FIRST_S
    notice.note("Ray", due_at - 0.1)
    assert notice.line(due_at - FIRST_S / 2) == ""
    assert notice.line(due_at) == "raycons: cluster 'ml' is waiting for Ray\n"
    assert notice.line(due_at + 60) == ""
    notice.note("a leader", due_at + 60)
    notice.note("a leader", due_at + 60 + STEP_S / 2)
    assert notice.line(due_at + 60 + STEP_S / 2) == ""
    assert "a leader" in notice.line(due_at + 61 + STEP_S / 4)
    notice.note("", due_at + 70)
    assert notice.line(due_at + 80) == ""


@pytest.mark.parametrize("stream", [io.StringIO(), None])
def test_without_a_terminal_nothing_is_watched(
    stream: io.StringIO | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stderr", stream)
    with StartNotice("ml"):
        waits_for("ml", "Ray")
        assert not is_watched("ml")


def test_missing_members_are_named() -> None:
    up, down = {"state": "serving"}, {"state": "gone"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "raycons.runtime.cluster.supervision.opening.newest_configuration", lambda _: None
        )
        assert _awaited({1: up, 2: down, 3: down}).endswith("[1] are up, and [2, 3] are not")
        assert _awaited({1: up}) == "its members to elect a leader"


def test_a_start_names_the_hosts_that_it_lacks(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Impatient(Terminal):
        def write(self, text: str) -> int:
            if "hosts" in text:
                monkeypatch.setattr(
                    "raycons.runtime.cluster.host_count.POLL_S", 600.0
                )  # it gives up
            return super().write(text)

    monkeypatch.setattr(start_notice, "FIRST_S", 0.0)
    monkeypatch.setattr(sys, "stderr", terminal := Impatient())
    with pytest.raises(raycons.MembersMissing):
        raycons.start(cluster_factory.name, path=cluster_factory.root, machines=2, timeout=120)
    assert "waiting for 2 hosts that can hold a member; Ray has 1\n" in terminal.getvalue()
    assert not is_watched(cluster_factory.name)
