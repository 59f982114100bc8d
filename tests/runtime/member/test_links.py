"""Which links a member keeps when its configuration loses a peer."""

import asyncio

import msgspec

from raycons.consensus.paxos.multipaxos.ballots import ballot_of
from raycons.consensus.paxos.multipaxos.messages import Relay
from raycons.runtime.member.protocol import GROUP
from tests.consensus.paxos.multipaxos.test_apart import founders
from tests.runtime.member.test_shell import Rig, greeting

OLD, NEW, PROXY = 1, 2, 3


def test_a_proxy_keeps_its_link_to_a_replaced_leader_until_the_next_one_leads() -> None:
    async def run() -> None:
        first = founders()
        rig = Rig(0, protocol="multipaxos", id=PROXY, first=first)
        for id in (OLD, NEW):
            rig.shell.connected(id, greeting(id, 0))
        later = msgspec.msgpack.encode(msgspec.structs.replace(first, peers=first.peers[1:]))
        for leader, linked in ((OLD, {OLD, NEW}), (NEW, {NEW})):
            rig.shell.received(leader, GROUP, Relay(ballot_of(leader, leader), (), 0, 5, later))
            rig.shell._end_turn()
            assert rig.wire.known.keys() == linked
        await rig.shell.stop()

    asyncio.run(run())
