"""Replicas are compared with the present members, even if a member was replaced meanwhile."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from raycons.aio import AsyncCluster
from raycons.errors import NoSuchMember
from raycons.lab.chaos.proofs import check_replicas_equal


class Repaired:
    """Member 2 is replaced by 4 between a look at who is there and the questions to them."""

    def __init__(self) -> None:
        self.members = {1, 2, 3}

    async def status(self) -> Any:
        found = [SimpleNamespace(id=id, duty="all") for id in self.members]
        self.members = {1, 3, 4}
        return SimpleNamespace(members=found)

    async def digest(self, member: int) -> tuple[int, str]:
        if member not in self.members:
            raise NoSuchMember(f"there is no member {member}")
        return 9, "same"


def test_a_member_that_was_replaced_meanwhile_is_not_asked_again() -> None:
    proof = asyncio.run(check_replicas_equal(cast(AsyncCluster, Repaired())))
    assert proof.holds
    assert proof.detail == "digest same on 3, at index 9"
