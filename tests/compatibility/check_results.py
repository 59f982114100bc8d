"""Pickles results of `check` with the imported release, into the given file."""

import pickle
import sys
from pathlib import Path
from typing import Any

from raycons.lab import CheckResult, Node, Request, check
from tests.compatibility.results import Forgetful


class Rivals(Node):
    def on_start(self) -> None:
        self.set_timer("propose", 1)

    def on_propose(self) -> None:
        self.send(self.peers, "value")

    def on_value(self, sender: str) -> None:
        self.decide(0, sender)


class Silent(Node):
    def on_request(self, request: Request) -> None:
        pass


class Unanimous(Node):
    def on_start(self) -> None:
        self.decide(0, "yes")


def contents(result: CheckResult) -> list[Any]:
    violations = [(it.seed, it.invariant, it.explanation, it.program) for it in result.violations]
    return [bool(result), result.seeds, result.exercised, violations]


def save(path: Path) -> None:
    protocols = Rivals, Forgetful, Silent, Unanimous
    results = [check(protocol, seeds=1) for protocol in protocols]
    path.write_bytes(pickle.dumps([(result, contents(result)) for result in results]))


if __name__ == "__main__":
    from tests.compatibility import check_results  # so that the classes are not in __main__

    check_results.save(Path(sys.argv[1]))
