"""The state machine's part, one draw at a time."""

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResult, AnyResults
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_LOAN_US,
    MAX_PERMITS,
    MAX_WINDOW_US,
    AdvanceClock,
    BorrowPermits,
    BorrowPostponed,
    PermitsLent,
    RateRule,
    WaiterGroup,
)
from raycons.runtime.state_machines.kv.rate_limits.sliding_window import MAX_RULES, RateLimit
from raycons.runtime.state_machines.restored import restored_records
from tests.runtime.state_machines.dict_state import DictState, rows

SECOND_US = 10**6
TEN = (RateRule(10, SECOND_US),)


class Group:
    def __init__(self) -> None:
        self.state = DictState()
        self.machine = KeyValueMachine(self.state)
        self.index = self.now_us = 0
        self.term = 1

    def do(self, *operations: AnyOperation, version: int = VERSION) -> tuple[AnyResult, ...]:
        self.index += 1
        data = msgspec.msgpack.encode(operations)
        answer = self.machine.apply(Command(self.index, self.term, self.now_us, version, data))
        return msgspec.msgpack.decode(answer, type=AnyResults)

    def lent(self, at_s: float, borrower: int, need: int = 0, **fields: Any) -> int:
        self.now_us = round(at_s * SECOND_US)
        (drawn,) = self.do(draw(borrower, need, number=self.index + 1, **fields))
        assert isinstance(drawn, PermitsLent)
        return drawn.lent

    def stored(self) -> RateLimit:
        (row,) = [value for _, key, value in self.rate_limits() if key == b"\x41llm"]
        return msgspec.msgpack.decode(row, type=RateLimit)

    def rate_limits(self) -> list[tuple[Table, bytes, bytes]]:
        return [row for row in rows(self.state) if row[1] >= b"\x40"]


def draw(borrower: int = 1, need: int = 1, /, **fields: Any) -> BorrowPermits:
    groups = (WaiterGroup(need, 0),) if need else ()
    plain = BorrowPermits(b"llm", TEN, borrower, 1, 0, 0, 0, SECOND_US, need, groups)
    return msgspec.structs.replace(plain, **fields)


def test_used_permits_count_for_a_window_and_a_margin_for_a_fast_leader() -> None:
    group = Group()
    assert group.lent(0, 1, 10) == 10
    assert group.lent(0.5, 1, used=10, idle_us=300_000) == 0
    assert group.lent(1.2009, 2, 10) == 0
    assert group.lent(1.2011, 2, 10) == 10


def test_a_loan_that_has_ended_is_not_renewed() -> None:
    group = Group()
    assert group.lent(0, 1, 10) == 10
    assert group.lent(0.9, 1, kept=10) == 10
    assert group.lent(2.0, 1, kept=10) == 0
    assert group.lent(2.8, 2, 1) == 0  # it may have used them until 1.9
    assert group.lent(3.0, 2, 10) == 10


def test_a_renewal_never_shortens_a_loan() -> None:
    group = Group()
    assert group.lent(0, 1, 10, loan_us=5 * SECOND_US) == 10
    assert group.lent(0.1, 1, kept=10) == 10  # the borrower may never learn of this
    assert group.lent(5.9, 2, 1) == 0
    assert group.lent(6.1, 2, 10) == 10


def test_a_call_keeps_its_rank_although_the_clock_of_its_process_is_slow() -> None:
    group = Group()
    group.lent(0, 1, 10, loan_us=1)
    assert group.lent(0.1, 2, 10, groups=(WaiterGroup(10, 0, call=7),)) == 0
    assert group.lent(0.15, 3, 10, groups=(WaiterGroup(10, 0, call=7),)) == 0
    assert group.lent(1.1, 2, 10, groups=(WaiterGroup(10, 900_000, call=7),)) == 10


def test_a_borrower_that_is_forgotten_for_lack_of_room_keeps_its_permits_counted() -> None:
    group, rules = Group(), (RateRule(300, 100 * SECOND_US),)
    assert (
        sum(group.lent(0.001 * borrower, borrower, 1, rules=rules) for borrower in range(310))
        == 300
    )


def test_a_proposal_of_a_former_leader_that_is_chosen_late_has_no_effect() -> None:
    group = Group()
    group.term = 2
    group.lent(0, 1, 10)
    before = group.rate_limits()
    group.term, group.now_us = 1, 50 * SECOND_US
    assert group.do(draw(2), AdvanceClock())[0] == BorrowPostponed()
    assert group.rate_limits() == before
    group.term = 3
    assert group.lent(50, 2, 1) == 0


def test_a_restored_cluster_counts_the_permits_of_its_backup_for_the_rest_of_their_window() -> None:
    old, new = Group(), Group()
    old.lent(0, 1, 10)
    old.lent(0.4, 1, used=10, idle_us=400_000)
    new.state.put_all(
        Table.CURRENT, dict(restored_records(old.state.tables[Table.CURRENT].items()))
    )
    new.machine.load()
    new.term = 2
    assert new.lent(7.0, 2, 1) == 0
    assert new.lent(7.55, 2, 1) == 0
    assert new.lent(7.65, 2, 10) == 10


def test_a_restored_cluster_lends_permits_although_its_terms_are_lower() -> None:
    old, new = Group(), Group()
    old.term = 9  # the backup's last entry is a proposal of an earlier term that was chosen late
    old.lent(0, 1, 4)
    new.state.put_all(
        Table.CURRENT, dict(restored_records(old.state.tables[Table.CURRENT].items()))
    )
    new.machine.load()
    assert new.lent(7.0, 2, 6) == 6
    assert new.lent(7.0, 3, 1) == 0


def test_names_that_expire_all_the_time_leave_the_leader_turns_for_other_work() -> None:
    group, ages = Group(), 0
    for step in range(500):  # as often as a leader proposes what is due
        group.lent(0.02 * step, 1, 1, name=b"user/%d" % step)
        if group.machine.due_command(group.now_us):
            group.do(AdvanceClock())
            ages += 1
    assert 0 < ages <= 10
    assert len(group.rate_limits()) < 2 * 160


def test_a_replica_that_starts_from_the_stored_state_decides_the_same() -> None:
    running, restarting = Group(), Group()
    for step in range(60):
        restarting.machine = KeyValueMachine(restarting.state)
        restarting.machine.load()
        asked = draw(step % 3, 4, number=step + 1, used=step, name=b"%d" % (step // 20))
        answers = []
        for group in (running, restarting):
            group.now_us += 300_000
            due = group.machine.due_command(group.now_us)
            answers.append(
                (due, group.do(asked, *([AdvanceClock()] if due else [])), group.rate_limits())
            )
        assert answers[0] == answers[1]


def test_an_entry_works_on_some_hundred_rate_limits_at_most() -> None:
    group = Group()
    results = group.do(*(draw(name=b"%d" % number) for number in range(4000)))
    assert sum(isinstance(result, PermitsLent) for result in results) == 256
    assert set(results[256:]) == {BorrowPostponed()}
    for first in range(256, 1024, 256):
        group.do(*(draw(name=b"%d" % number) for number in range(first, first + 256)))
    group.now_us, entries = 10 * SECOND_US, 0
    while group.machine.due_command(group.now_us):
        group.do(AdvanceClock())
        entries += 1
    assert (entries, group.rate_limits()) == (4, [])


def test_format_5_refuses_a_ninth_rule() -> None:
    group = Group()
    for number in range(MAX_RULES):
        group.lent(0, number, 1, rules=(RateRule(100 + number, SECOND_US),))
    (refused,) = group.do(draw(99), version=5)
    assert isinstance(refused, Failed)
    assert "8 different limits" in refused.message


@pytest.mark.parametrize(
    "limits", [range(100, 130), range(129, 99, -1), [*range(129, 99, -1), 200]]
)
def test_a_limit_may_have_any_number_of_values_and_the_lowest_holds(limits: Sequence[int]) -> None:
    group = Group()
    for number, limit in enumerate(limits):
        assert group.lent(number / 100, number, 1, rules=(RateRule(limit, 60 * SECOND_US),)) == 1
    assert len(group.stored().windows) == MAX_RULES
    high = (RateRule(200, 60 * SECOND_US),)
    left = 100 - len(limits)
    assert group.lent(30, 98, left + 1, rules=high) == 0
    assert group.lent(30, 98, left, rules=high) == left
    assert group.lent(62, 99, 200 - left, rules=high) == 200 - left  # the others have ended


def test_joined_rules_with_other_windows_both_hold() -> None:
    group = Group()
    far = [RateRule(1000**power, SECOND_US) for power in range(1, 5)]
    far += [RateRule(1000**power, 3600 * SECOND_US) for power in range(1, 4)]
    near = RateRule(10, 9 * SECOND_US), RateRule(11, 10 * SECOND_US)
    assert group.lent(0, 1, 1, rules=tuple(far)) == group.lent(0, 2, 1, rules=near) == 1
    assert {each.rule for each in group.stored().windows} == {*far, RateRule(10, 10 * SECOND_US)}


@pytest.mark.parametrize(
    "fields",
    [
        {"name": b""},
        {"rules": ()},
        {"rules": (RateRule(0, 1),)},
        {"rules": (RateRule(1, 0),)},
        {"rules": (RateRule(1, 2**63),)},
        {"loan_us": 0},
        {"loan_us": 2**63},
        {"need": 0},
        {"need": 2},
        {"need": 11, "groups": (WaiterGroup(11, 0),)},
        {"groups": ()},
        {"groups": (WaiterGroup(1, 0),) * 9},
        {"groups": (WaiterGroup(1, 0), WaiterGroup(0, 0))},
        {"groups": (WaiterGroup(1, -1),)},
        *(
            {field: number}
            for field in ("used", "kept", "idle_us", "spare")
            for number in (-1, 2**64 - 1)
        ),
    ],
    ids=str,
)
def test_an_invalid_draw_is_refused_and_stores_nothing(fields: dict[str, Any]) -> None:
    group = Group()
    assert isinstance(group.do(draw(**fields))[0], Failed)
    assert not group.rate_limits()


def test_the_largest_numbers_can_be_stored() -> None:
    group, most = Group(), 2**62 - 1
    rules, groups = (RateRule(MAX_PERMITS, MAX_WINDOW_US),), (WaiterGroup(most, most),) * 8
    fields = {"idle_us": most, "kept": most, "spare": most, "loan_us": MAX_LOAN_US}
    assert group.lent(0, most, 1, rules=rules, groups=groups, **fields) == MAX_PERMITS
    assert group.lent(1, most, 1, rules=rules, groups=groups, used=most, **fields) >= 0


def test_earlier_formats_have_no_rate_limits() -> None:
    assert isinstance(Group().do(draw(), version=3)[0], Failed)
