"""Ordinary campaigns find a process that reuses the request ids of its predecessor."""

import pytest

from raycons.consensus.messages import ReadIndex
from raycons.lab.simulation.world import Violation
from raycons.selftest.mutants import find
from raycons.selftest.simulation.campaign import DEFAULT_SECONDS
from raycons.selftest.simulation.checks.request_ids import RequestIdChecker
from raycons.selftest.simulation.protocols import simulator_for


def test_only_the_process_that_chose_an_id_may_repeat_it() -> None:
    checker = RequestIdChecker(3)
    checker.on_sent(1, ReadIndex(term=1, context=7))
    checker.on_sent(1, ReadIndex(term=1, context=7))
    checker.on_sent(2, ReadIndex(term=1, context=8))
    with pytest.raises(Violation, match="context 7 in incarnation 3, but incarnation 1"):
        checker.on_sent(3, ReadIndex(term=1, context=7))


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", [0, 1_000_000, 2_000_000])
def test_an_ordinary_campaign_finds_reused_query_numbers(first_seed: int) -> None:
    run, seeds = simulator_for("caspaxos").run, range(first_seed, first_seed + 200)
    with find("query-numbers-reused-after-a-restart").applied():
        violations = (run(seed, DEFAULT_SECONDS).violation for seed in seeds)
        assert next(filter(None, violations)).invariant == "request-id-once"
