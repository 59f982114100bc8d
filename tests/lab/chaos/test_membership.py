"""Churn keeps the size of the cluster, even if adding or removing a member fails."""

import asyncio
import contextlib
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.errors import ChangeInProgress, NoSuchMember, OutcomeUnknown, Unavailable
from raycons.lab.chaos import membership
from raycons.lab.chaos.membership import LeadershipTransfer, MembershipChurn
from raycons.runtime.cluster.settings import ClusterSettings


class FakeCluster:
    """Three members, and changes that fail as often as it is told."""

    def __init__(
        self, *, adding_fails: bool = False, removals_fail: int = 0, is_lost: bool | None = None
    ) -> None:
        self.ids = [1, 2, 3]
        self.hosts = dict.fromkeys((1, 2, 3, 4), "one")
        self._is_lost = is_lost  # the answer to adding, or the question; None: neither
        self._adding_fails = adding_fails
        self._removals_fail = removals_fail
        self.cluster = self.cluster_spec = self
        self.settings = ClusterSettings()

    async def members(self) -> tuple[int, ...]:
        return tuple(self.ids)

    async def add_member(self, *, timeout: float) -> None:
        if self._adding_fails:
            raise Unavailable
        if self._is_lost is not False:
            self.ids.append(4)
        if self._is_lost is not None:
            raise OutcomeUnknown

    async def status(self) -> Any:
        replicas = [SimpleNamespace(id=id, host=self.hosts[id]) for id in self.ids]
        return SimpleNamespace(voters=tuple(self.ids), replicas=replicas)

    async def remove_member(self, id: int, *, timeout: float) -> None:
        self._removals_fail -= 1
        if self._removals_fail >= 0:
            raise ChangeInProgress
        self.ids.remove(id)


def churned(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    async def churn() -> None:
        fault = MembershipChurn(cluster, 1)
        try:
            await fault.inject()
        finally:
            await fault.heal()

    monkeypatch.setattr(membership, "PAUSE_S", 0.0)
    monkeypatch.setattr(membership, "ADD_TIMEOUT_S", 0.05)
    with contextlib.suppress(Unavailable, TimeoutError):
        asyncio.run(churn())
    return list(cluster.ids)


def test_one_comes_and_one_goes_once_it_may(monkeypatch: pytest.MonkeyPatch) -> None:
    assert churned(FakeCluster(removals_fail=2), monkeypatch) == [2, 3, 4]


def test_no_member_is_removed_if_none_was_added(monkeypatch: pytest.MonkeyPatch) -> None:
    assert churned(FakeCluster(adding_fails=True), monkeypatch) == [1, 2, 3]


def test_a_member_added_despite_an_error_is_balanced_by_a_removal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert churned(FakeCluster(is_lost=True), monkeypatch) == [2, 3, 4]
    assert churned(FakeCluster(is_lost=False), monkeypatch) == [1, 2, 3]


@pytest.mark.parametrize(
    ("beside", "left"),
    [
        ("a", [2, 3, 4]),  # the new one is on the host of the planned one
        ("b", [1, 3, 4]),  # beside another: room is made there
        ("d", [2, 3, 4]),  # on a host of its own
    ],
)
def test_no_two_are_left_on_a_host(
    monkeypatch: pytest.MonkeyPatch, beside: str, left: list[int]
) -> None:
    cluster = FakeCluster()
    cluster.hosts = {1: "a", 2: "b", 3: "c", 4: beside}
    assert churned(cluster, monkeypatch) == left


@pytest.mark.parametrize(
    ("there", "taken", "leads"),
    [
        ((1, 2, 3), frozenset(), 3),
        ((1, 2), frozenset(), 2),
        ((1, 2, 4), frozenset({2}), 4),
        ((1, 2), frozenset({2}), None),  # the other one has a fault of its own
        ((1, 2), None, None),  # a stand-in would not be where the planned one was
        ((1,), frozenset(), None),
    ],
)
def test_the_lead_goes_to_another_where_the_planned_one_was_replaced(
    there: tuple[int, ...], taken: frozenset[int] | None, leads: int | None
) -> None:
    class Fake:
        """Member 1 leads."""

        def __init__(self) -> None:
            self.cluster = self
            self.leader = 1

        async def transfer_leader(self, to: int, *, timeout: float) -> None:
            if to not in there:
                raise NoSuchMember
            self.leader = to

        async def status(self) -> Any:
            members = [SimpleNamespace(id=id, state="serving", duty="all") for id in there]
            return SimpleNamespace(members=members, server=1, leader=1)

    fake: Any = Fake()
    with nullcontext() if leads else pytest.raises(NoSuchMember):
        asyncio.run(LeadershipTransfer(fake, 3, taken).inject())
    assert fake.leader == (leads or 1)
