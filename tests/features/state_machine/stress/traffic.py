"""The callers of the scheduler, and the oracle for what they have seen."""

import contextlib
import itertools
import os
import time
from collections import Counter, deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import raycons

from .scheduler import LEASE_S

PAUSE_S = 0.05
QUERIES = "size", "changes"


class Seen(NamedTuple):
    step: int
    method: str
    argument: Any
    result: Any
    began: float = 0.0
    ended: float = float("inf")


def run_callers(name: str, folder: Path, number: int) -> list[Seen]:
    """One process. It submits until the file `enough` exists, and works until it gets a None."""
    client = raycons.ClientSettings(timeout_s=600.0)
    scheduler = raycons.connect(name, client=client).state_machine()
    seen: list[Seen] = []

    def call(method: str, *arguments: Any) -> Seen:
        while True:
            began = time.monotonic()
            with contextlib.suppress(raycons.NoRoom):  # if it ran anyway, a step will be missing
                step, result = getattr(scheduler, method)(*arguments)
                argument = arguments[0] if arguments else None
                seen.append(made := Seen(step, method, argument, result, began, time.monotonic()))
                return made
            time.sleep(PAUSE_S)

    def until(file: str) -> Iterator[int]:
        for count in itertools.takewhile(lambda _: not (folder / file).exists(), itertools.count()):
            yield count
            time.sleep(PAUSE_S)

    def submit() -> None:
        for count in until("enough"):
            call("submit", (number, count))
        (folder / f"submitted-{number}").touch()

    def work() -> None:
        for count in itertools.count():
            claim = call("claim")
            if claim.result is None or count % 5:  # or else its lease expires
                is_done = call("finish", claim.step).result
                if is_done and claim.result is None:
                    return

    def read() -> None:
        for _ in until("enough"):
            with contextlib.suppress(raycons.Unavailable):  # two members have failed meanwhile
                call("size")

    def follow() -> None:
        step = 0
        for _ in until("enough"):
            step = call("changes", step).step

    def report(function: Any) -> None:
        try:
            function()
        except BaseException as error:
            (folder / "failed").write_text(f"{function.__name__} in {os.getpid()}: {error!r}")
            raise

    with ThreadPoolExecutor(4) as pool:
        [*pool.map(report, (submit, work, read, follow))]
    return seen


def check(seen: list[Seen], expired: list[tuple[int, int, float]]) -> Counter[str]:
    """Replay all steps on a plain queue; returns how many there were of each method."""
    steps = [each for each in seen if each.method not in QUERIES]
    steps += [Seen(step, "expire", claim, age_s) for step, claim, age_s in expired]
    steps.sort(key=lambda each: each.step)
    assert [each.step for each in steps] == [*range(1, len(steps) + 1)], "lost or repeated steps"
    waiting: deque[Any] = deque()
    running: dict[int, Any] = {}
    sizes = [0]
    for each in steps:
        if each.method == "submit":
            waiting.append(each.argument)
            assert each.result == len(waiting), each
        elif each.method == "claim":
            running[each.step] = waiting.popleft()
            assert each.result == running[each.step], each
        elif each.method == "finish":
            assert each.result == (each.argument in running), each
            running.pop(each.argument, None)
        else:
            assert each.result > LEASE_S - 1e-5, each
            waiting.appendleft(running.pop(each.argument))
        sizes.append(len(waiting) + len(running))
    assert not sizes[-1], "a task is left"
    ended, newest = deque(sorted(seen, key=lambda each: each.ended)), 0
    for each in sorted(seen, key=lambda each: each.began):
        while ended[0].ended < each.began:
            newest = max(newest, ended.popleft().step)
        assert each.step >= newest + (each.method not in QUERIES), f"{each} is before {newest}"
        assert each.method not in QUERIES or each.result == sizes[each.step], each
    return Counter(each.method for each in seen) + Counter(expire=len(expired))
