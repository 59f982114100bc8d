"""`check` also finds bugs that its search was not tuned on."""

import pytest

from raycons.lab import check
from raycons.lab.checking.nodes.search import NodeSearch
from tests.lab.nodes.held_out import BUGS, PROTOCOLS

FIRST_SEED = 7_310_000


@pytest.mark.sampled(3)
@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_a_held_out_bug_violates_safety(bug):
    search = NodeSearch(bug, {"liveness": False})  # unlike check, this does not shrink
    runs = map(search.run, range(FIRST_SEED, FIRST_SEED + search.default_seeds))
    found = next((run.violation for run in runs if run.violation), None)
    assert found is not None
    assert found.invariant in ("agreement", "linearizability")
    with pytest.raises(AssertionError):
        exec(found.program, {bug.__name__: bug})


@pytest.mark.long
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_the_held_out_protocols_are_correct(protocol):
    result = check(protocol, seeds=150, first_seed=FIRST_SEED)
    assert result, result
