"""The CPU time per commit of single members."""

from raycons.lab.bench.harness.costs import Usage, costs_per_commit

BEFORE = {(1, 70): Usage(0, 9.0, leads=True), (2, 71): Usage(0, 2.0)}


def test_the_leader_need_not_be_the_busiest_member() -> None:
    after = {(1, 70): Usage(0, 9.1, leads=True), (2, 71): Usage(0, 2.5)}
    costs = costs_per_commit(BEFORE, after, 1000)
    assert (costs["leader_cpu_per_commit_us"], costs["busiest_cpu_per_commit_us"]) == (100, 500)


def test_the_cost_of_the_leader_is_unknown_after_a_failover() -> None:
    after = {(1, 70): Usage(0, 9.1), (2, 71): Usage(0, 2.5, leads=True)}
    assert "leader_cpu_per_commit_us" not in costs_per_commit(BEFORE, after, 1000)
