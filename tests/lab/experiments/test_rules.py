"""An override changes what it says, and nothing else."""

from typing import Any

import pytest

from raycons.lab import Experiment, MultiPaxos, Raft
from raycons.lab.variants.rules import public_methods


def history(protocol: Any, **options: Any) -> Any:
    x = Experiment(protocol, replicas=5, rtt_ms=30, read_share=0.3, **options)
    for fault, undo in ((x.kill, x.restart), (x.partition, x.heal), (x.pause, x.resume)):
        fault(x.leader)
        x.wait_for("election")
        undo()
        x.run(0.2 if options["clients"] else 1.5)  # long enough to become idle
    return x.now, x.operations().to_csv(), x.messages().to_csv(), x.logs().to_csv()


def first_campaign_s(x: Experiment) -> float:
    start = x.now
    x.kill(x.leader)
    x.wait_for("election")
    return float(x.elections().start_s.min() - start)


@pytest.mark.slow
@pytest.mark.parametrize("base", [Raft, MultiPaxos])
@pytest.mark.parametrize(
    "options", [{"clients": 2}, {"clients": 0}, {"clients": 2, "pre_vote": False}]
)
def test_rules_that_only_call_super_change_nothing(base: Any, options: dict[str, Any]) -> None:
    def calling(rule: str) -> Any:
        return lambda self, *arguments: getattr(super(same, self), rule)(*arguments)

    same: Any = type("Same", (base,), {rule: calling(rule) for rule in public_methods(base)})
    assert history(same, **options) == history(base.protocol, **options)


def test_time_added_to_the_default_delays_the_election_by_as_much() -> None:
    class Later(Raft):
        def election_timeout(self) -> float:
            return super().election_timeout() + 0.05

    usual, later = (first_campaign_s(Experiment(each, rtt_ms=10)) for each in (Raft, Later))
    assert later - usual == pytest.approx(0.05, abs=0.005)


def test_init_can_use_the_members_name_and_random_numbers() -> None:
    class DrawsOnce(Raft):
        def __init__(self) -> None:
            self._timeout = self.random.uniform(0.2, 0.3) + (self.member != "m2")

        def election_timeout(self) -> float:
            return self._timeout

    x = Experiment(DrawsOnce, rtt_ms=20)
    assert x.leader == "m2" and first_campaign_s(x) > 1


@pytest.mark.parametrize("seed", range(4))
def test_without_pre_vote_an_idle_follower_keeps_its_timeout(seed: int) -> None:
    x = Experiment("raft", clients=0, pre_vote=False, election_timeout_ms=300, seed=seed)
    x.run(3 + seed / 10)
    assert first_campaign_s(x) < 0.601
