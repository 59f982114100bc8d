"""No cell of the table of behavior under faults gets clearly worse."""

import pytest

from tools.behavior import CASES, PAGE, Behavior, Case, measure, read_table, with_excerpt

TOLERANCE = 1.25
SEEDS = 6  # any change shifts the random choices, so one unlucky run is no regression


def worse_cells(now: Behavior, before: Behavior, rtt_ms: int) -> set[str]:
    is_worse = {
        "writes": now.writes * TOLERANCE < before.writes,
        "median_ms": now.median_ms > before.median_ms * TOLERANCE > 0,
        "outage_ms": now.outage_ms > before.outage_ms * TOLERANCE + rtt_ms,
    }
    return {name for name in is_worse if is_worse[name]}


@pytest.mark.sampled(48)
@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=lambda case: "-".join(map(str, case)))
def test_no_cell_is_clearly_worse(case: Case) -> None:
    before, worse = read_table()[case], set(Behavior._fields)
    for seed in range(SEEDS):
        now = measure(case, seed)
        worse &= worse_cells(now, before, case.rtt_ms)
        if not worse:
            return
    pytest.fail(f"{before} became {now}. If that is intended, run `make behavior`")


def test_the_table_is_complete_and_the_manual_quotes_it() -> None:
    table = read_table()
    assert list(table) == CASES
    assert with_excerpt(PAGE.read_text(), table) == PAGE.read_text()
