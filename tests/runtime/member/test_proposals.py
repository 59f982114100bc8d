"""Commands that members propose themselves, and repeat until they are applied."""

from . import harness


def test_a_repeated_command_has_one_entry_until_that_is_committed() -> None:
    world = harness.World()
    world.run(2)
    leader = world.nodes[world.leader()].engine.replica
    before, world.sync_s = leader.newest_entry.index, 0.05

    def propose_everywhere(command: bytes) -> None:
        for id in world.nodes:
            world.run_event(id, "propose", command)
        world.run(0.01)

    for command in b"a", b"a", b"b":
        propose_everywhere(command)
    assert (leader.commit, leader.newest_entry.index) == (before, before + 2)
    world.run(1)
    propose_everywhere(b"a")
    assert leader.newest_entry.index == before + 3
