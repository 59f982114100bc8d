"""Errors that differ only in their values share a group, and no others do."""

import pytest

from raycons.util.error_groups import (
    MAX_RECENT_GROUPS,
    OTHER,
    RecentErrors,
    group_id,
    grouped,
    is_group_id,
    most_varied,
)

GROUPS = [
    ["KeyError: 'ada'", 'KeyError: "o\'hara"', "KeyError: 7", "KeyError: b'x'"],
    ["ValueError: 404", "ValueError: -1.5e-3"],
    [
        "ValueError: can't parse row 1, it isn't JSON",
        "ValueError: can't parse row 22, it isn't JSON",
    ],
    ["ValueError: can't open row 1, it isn't JSON"],
    ["Http404: page 1"],
    ["Http500: page 1"],
    ["OSError: no file /data/a.txt", "OSError: no file s3://in/b.txt"],
    ["APIError: Error code: 429 - {'id': 'a'}", "APIError: Error code: 429 - {'id': 'b'}"],
    ["APIError: Error code: 500 - {'id': 'a'}"],
    ["APIError: request req_a81f failed (id=c0ffee-12)", "APIError: request req_77 failed (id=9a)"],
    [f"ValueError: prompt {n} is too long: {'word ' * 100}" for n in (1, 1_000_000)],
    ["ValueError: '\udce9' is \udce9"],
]


def test_errors_are_grouped_without_their_values() -> None:
    ids = [{*map(group_id, errors)} for errors in GROUPS]
    assert [len(each) for each in ids] == [1] * len(GROUPS)
    assert len(set().union(*ids)) == len(GROUPS)


@pytest.mark.parametrize(
    ("error", "id"), [("KeyError: 'ada'", "c9ba00669f04"), (GROUPS[7][0], "3a24d3f7fe11")]
)
def test_the_ids_that_batches_have_stored_stay(error: str, id: str) -> None:
    assert group_id(error) == id


def test_the_largest_group_is_first_with_its_first_error() -> None:
    found = grouped([("OSError", "a"), ("KeyError: 1", "b"), ("KeyError: 2", "c")])
    assert [(each.count, each.error, each.traceback) for each in found] == [
        (2, "KeyError: 1", "b"),
        (1, "OSError", "a"),
    ]


def test_recent_errors_of_too_many_kinds_are_all_counted() -> None:
    recent = RecentErrors()
    for length in range(1, 51):
        recent.add("E" * length, 1, now=5.0)
    first, *rest = recent.groups(now=6.0)
    assert (first.id, len(rest)) == (OTHER, 2 * MAX_RECENT_GROUPS)
    assert sum(each.count for each in (first, *rest)) == 50


@pytest.mark.parametrize("beginning", ["ValueError: ", "ValueError: cannot read ", "bad "])
def test_a_rare_error_does_not_vanish_behind_messages_that_all_differ(beginning: str) -> None:
    errors = [*(beginning + "a" * length for length in range(1, 200)), "MemoryError"]
    recent = RecentErrors()
    for error in errors:
        recent.add(error, 1, now=5.0)
    for groups in (recent.groups(now=6.0), most_varied(grouped((it, "") for it in errors), 20)):
        assert (1, "MemoryError") in [(each.count, each.error) for each in groups]
        assert len(groups) <= 20
        assert all(is_group_id(each.id) for each in groups)
