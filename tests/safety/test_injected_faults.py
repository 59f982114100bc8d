"""A network fault also takes effect in a member that is still starting."""

from pathlib import Path

import pytest

from raycons.runtime.transport.network_filter import CLIENTS

from .local_cluster import local_cluster, run_async


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "cut_off"),
    [
        (["peers"], {2}),
        (["all", "peers"], {2, CLIENTS}),
        (["loss"], {2, CLIENTS}),
        (["all", "loss", "heal"], set()),
        (["all", "heal", "peers"], {2}),
    ],
)
def test_a_fault_before_the_member_serves(
    tmp_path: Path, steps: list[str], cut_off: set[int]
) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            await members.stop(1)
            member = members.open(1)
            for step in steps:
                if step == "heal":
                    member.faults.heal()
                elif step == "loss":
                    member.faults.drop_messages(outward=1, inward=0)
                else:
                    member.faults.isolate(clients=step == "all")
            await member.info()
            assert member.shell is not None
            assert set(filter(member.shell.gate.drops_to, (2, CLIENTS))) == cut_off

    run_async(story)
