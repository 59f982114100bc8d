"""Pickles a result of each public type with the imported release, into the given folder.

That folder contains the output of a sweep, in `sweep`.
"""

import enum
import inspect
import pickle
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import cloudpickle

import raycons
from raycons import lab, trace, verify
from tests.compatibility import interface, pickles
from tests.compatibility.annotations import fields, is_ours, name_of
from tests.compatibility.check_results import Rivals
from tests.compatibility.examples import example
from tests.compatibility.results import TABLES, Forgetful

HERE = Path(__file__).parent
# Methods that need no arguments and only read.
VIEWS = {
    *("__repr__", "__str__", "__bool__", "__len__", "_repr_html_", "_repr_svg_"),
    *("chart", "check", "guests", "replay", "samples", "svg", "text", "timeline", "to_pandas"),
    *("trace", *TABLES),
}
REFUSED = "Condition.__bool__", "Experiment.nodes"  # by design


class Stuck(lab.Node):
    seen = lab.persistent([])

    def on_request(self, request: lab.Request) -> None:
        self.send(self.peers, "note", number=self.random.randrange(100))

    def on_note(self, sender: str, number: int) -> None:
        self.seen.append((number, self.now))


def public_classes() -> set[type]:
    """The classes in `interface.txt` that the imported release has."""
    found = []
    for name in re.findall(r"(?m)^[\w.]+:[A-Z]\w*(?![\w.])", (HERE / "interface.txt").read_text()):
        with suppress(ImportError, AttributeError):
            found.append(interface.find(name))
    return {kind for kind in found if inspect.isclass(kind) and is_ours(kind)}


def scenarios() -> Iterator[lab.Scenario]:
    """One that can continue, and one that has ended without progress."""
    for settles in (False, True):
        x = lab.Scenario(Stuck, seed=3)
        x.request("m1", "put")
        x.advance_to(2)
        x.deliver("m1", "m2", "note")
        x.deliver("m2", "m3", "note")  # skipped
        x.restart("m2")
        if settles:
            x.settle()
        yield x


def computed(folder: Path) -> Iterator[object]:
    """Results of real calls, for the types that are more than their public fields."""
    for protocol in ("raft", Forgetful):
        x = lab.Experiment(protocol, clients=2, rate=40, read_share=0.5)
        x.run(0.2)
        x.kill("m1")
        x.run(0.5)
        yield from (x, x.check())
    checked = lab.check(Rivals, seeds=1)
    yield from (checked, checked.violations[0], checked.violations[0].replay(), *scenarios())
    traced = trace.simulate([(0.5, "kill", "leader")], seconds=1)
    yield from (traced, traced.chart())
    sweep = lab.load(folder / "sweep")
    yield from (sweep, sweep.report())
    yield raycons.files(folder / "sweep" / "results")
    yield lab.Figure("Latency", "s", "ms", {"raft": [(0, 1), (1, 2)]})
    yield lab.simulate_merging()[0]
    synod = lab.PaxosByHand()
    synod.propose("p1", b"blue")
    synod.deliver("prepare", "promise")
    yield synod
    put, get = verify.Operation(0, "put", "x", 0, 1, "a"), verify.Operation(1, "get", "x", 2, 3)
    verdict = verify.check([put, get])
    yield from (verdict, verdict.violation)


def results(folder: Path) -> Iterator[object]:
    """The computed results, and an example of every other record, enumeration and error."""
    yield from (real := [*computed(folder)])
    for kind in sorted(public_classes(), key=name_of):
        if issubclass(kind, BaseException):
            yield kind(5 if kind is raycons.RetryAfter else "the message")
        elif issubclass(kind, enum.Enum):
            yield from kind
        elif fields(kind) and not any(isinstance(each, kind) for each in real):
            yield example(kind)


def use(result: Any) -> None:
    """Read each public attribute, including the fields of later releases, and call each view."""
    for name in {*dir(result), *fields(type(result))} - {"characters_written"}:  # of OSError
        if (name in VIEWS or name[0] != "_") and f"{type(result).__name__}.{name}" not in REFUSED:
            value = getattr(result, name)
            if name in VIEWS and callable(value):
                value()


def values(result: Any) -> pickles.Leaves:
    """The plain values in the public fields of a result, and in its verdict if it has one."""
    parts = {name: getattr(result, name) for name in fields(type(result)) if name[0] != "_"}
    if isinstance(result, raycons.Length):  # its last field had another name
        parts = {"counts": tuple(result)}
    elif isinstance(result, BaseException):
        parts = {"args": result.args, **vars(result)}
    elif isinstance(result, lab.Experiment | lab.Scenario):
        parts["invariant"] = result.check().invariant
    if isinstance(result, lab.Scenario):
        parts["nodes"] = [repr(getattr(node, "seen", None)) for node in result.nodes.values()]
    return {path: leaf for path, leaf in pickles.leaves(parts).items() if "/_" not in path}


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    made = [(cloudpickle.dumps(each), values(each)) for each in results(folder)]
    (folder / "results.pickle").write_bytes(pickle.dumps(made))
