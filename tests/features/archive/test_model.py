"""Every interleaving of three runs on one archive, also of those that begin on copied disks.

Each request to the bucket is one step, and any run may pause for ever between two steps. A run may
begin on the disks of another as they are at any moment, with entries that are not archived. The
law: the archive, and each run that serves, have every entry that an earlier run counted as
archived. The objects are selected by the shipped `newest_chain` and `obsolete`.
"""

from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

import pytest

from raycons.errors import ArchiveCorrupt
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import newest_chain, obsolete
from raycons.features.archive.core.contract import Listed

Log = tuple[int, ...]  # each entry is the number of the run that wrote it
Objects = frozenset[tuple[str, Log]]  # with the whole log up to the object's last entry


class Run(NamedTuple):
    at: str = "start"
    number: int = 0
    log: Log = ()
    disks: int = 0  # the run to which its disks belong; 0: it has none
    follows: tuple[int, int] = (0, 0)  # the run and the index that it continues
    serves: bool = False


class State(NamedTuple):
    runs: tuple[Run, ...] = (Run(),) * 3
    claims: int = 0
    objects: Objects = frozenset()
    archived: frozenset[tuple[int, Log]] = frozenset()  # by which run


@cache
def listed(objects: Objects) -> list[format.Stored]:
    return format.objects_of_runs(Listed(name, 0) for name, _ in objects)


@cache
def read(objects: Objects) -> tuple[int, Log]:
    """The newest run in the archive, and the log that its chain yields."""
    chain = newest_chain(listed(objects), 1, 0, "")
    if chain is None:
        return 0, ()
    logs = dict(objects)
    log = logs[chain.snapshot.name]
    for each in chain.following:
        log += logs[each.name][len(log) :] if each.kind == "log" else ()
    return chain.newest.run, log


def steps(run: Run, state: State, bug: str) -> Iterator[tuple[Run, State]]:
    """What one request of `run` can lead to."""
    n, log = run.number, run.log
    is_superseded = state.claims > n

    def put(name: str, then: str) -> tuple[Run, State]:
        return run._replace(at=then), state._replace(objects=state.objects | {(name, log)})

    def checked(then: str, *, skips: bool = False) -> tuple[Run, State]:
        if is_superseded and not skips:
            return run._replace(at="end"), state
        archived = state.archived | {(n, log)}
        return run._replace(at=then, serves=True), state._replace(archived=archived)

    match run.at:
        case "start":
            for other in {Run(), *(each for each in state.runs if each.disks)}:
                yield run._replace(at="claim", log=other.log, disks=other.disks), state
        case "claim":
            yield (
                run._replace(at="list", number=state.claims + 1),
                state._replace(claims=state.claims + 1),
            )
        case "list" if is_superseded:
            yield run._replace(at="end"), state
        case "list":
            newest, archived = read(state.objects)
            includes = log[: len(archived)] == archived
            if bug == "only the length of the disks":
                includes = len(log) >= len(archived)
            if run.disks and newest and (includes or bug == "disks trusted"):
                yield run._replace(at="from", disks=n, follows=(newest, len(archived))), state
            else:
                yield (
                    run._replace(at="first", disks=n, log=archived, follows=(n, len(archived))),
                    state,
                )
        case "from":
            yield put(format.resumption_name(n, *run.follows), "begin")
        case "first":
            yield put(format.snapshot_name(n, len(log)), "begin")
        case "begin" if is_superseded:
            yield run._replace(at="end"), state
        case "begin":
            yield run._replace(at="segment", serves=True, log=(*log, n)), state
        case "segment":
            yield put(format.segment_name(n, run.follows[1] + 1, len(log)), "check")
            yield put(format.snapshot_name(n, len(log)), "check snapshot")  # it has fallen behind
        case "check":
            yield checked("end", skips=bug == "no check after a segment")
        case "check snapshot" if is_superseded and bug == "deletion without the check":
            yield run._replace(at="delete"), state
        case "check snapshot":
            yield checked("delete")
        case "delete":
            gone = obsolete(listed(state.objects), n, len(log))
            kept = frozenset(each for each in state.objects if each[0] not in gone)
            yield run._replace(at="end"), state._replace(objects=kept)


def loss(state: State) -> str:
    try:
        holders = [(4, read(state.objects)[1])]
    except ArchiveCorrupt as error:
        return str(error)
    holders += [(run.number, run.log) for run in state.runs if run.serves]
    for number, held in holders:
        for earlier, log in state.archived:
            if earlier < number and held[: len(log)] != log:
                return f"{held} lacks {log}"
    return ""


def explore(bug: str = "") -> tuple[str, int]:
    """The first loss, or ""; and the number of states."""
    seen, todo = {State()}, [State()]
    while todo:
        state = todo.pop()
        if lost := loss(state):
            return lost, len(seen)
        for place, run in enumerate(state.runs):
            for after, changed in steps(run, state, bug):
                runs = tuple(sorted((*state.runs[:place], after, *state.runs[place + 1 :])))
                if (following := changed._replace(runs=runs)) not in seen:
                    seen.add(following)
                    todo.append(following)
    return "", len(seen)


@pytest.mark.slow
def test_nothing_that_was_archived_is_lost_in_any_interleaving() -> None:
    lost, states = explore()
    assert lost == ""
    assert states > 10_000


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug",
    [
        "no check after a segment",
        "deletion without the check",
        "disks trusted",
        "only the length of the disks",
    ],
)
def test_the_model_loses_data_without_one_of_the_rules(bug: str) -> None:
    assert explore(bug)[0] != ""
