"""Clients find the present members, although former ones still answer."""

from raycons.errors import Unavailable
from raycons.runtime.client.requests.discovery_schedule import DiscoverySchedule
from raycons.runtime.state_machines.kv.commands import PutDone
from raycons.selftest.mutants.patch import Patch

from .group import Group


def put_after_every_member_was_replaced() -> object:
    """The client slept meanwhile, and its connections are to the former members."""
    group = Group()
    assert isinstance(group.put(b"k", b"first"), PutDone)
    group.isolate_client()
    for member in [*group.members.values()]:
        group.replace(member)
        group.wait(0.4)  # for the promotion, which would outdate the next change
    group.heal()
    assert set(group.client.core.routing.connected) == {1, 2, 3}
    return group.put(b"k", b"second")


def test_a_client_finds_the_present_members_though_the_former_ones_answer() -> None:
    assert isinstance(put_after_every_member_was_replaced(), PutDone)
    with Patch() as patch:
        patch.edit(DiscoverySchedule.due, "return max(", "return float('inf') + max(")
        assert isinstance(put_after_every_member_was_replaced(), Unavailable)
