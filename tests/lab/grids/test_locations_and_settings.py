"""Planning with `locations`, `conflicts` and `settings`."""

import math
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab import Experiment, Raft, persistent, sweep
from raycons.lab.bench.suite.loads.processes import share_of
from raycons.lab.grids.files import read_grid
from raycons.lab.grids.planning import plan_grid
from tests.lab.grids.protocols import Quorum

REGIONS = {"ohio": {"paris": 90, "tokyo": 130}, "paris": {"tokyo": 220}}


class Tunable(Quorum):
    mode: Any = None
    log = persistent([])
    p99_ms = 5
    clients = 3


class Patient(Raft):
    _factor = 1

    def election_timeout(self) -> float:
        return self._factor * self.settings.election_timeout_s


def cases(**grid: Any) -> list[Any]:
    return list(plan_grid(grid).cases)


@pytest.mark.parametrize(
    ("locations", "places"),
    [
        ("all", ("ohio", "paris", "tokyo")),
        ("tokyo", ("tokyo",)),
        (["tokyo", 1, "m3"], ("ohio", "tokyo")),
        (np.array([2, 3]), ("paris", "tokyo")),
        ("none", ()),
    ],
)
def test_locations_are_one_setup(locations: Any, places: tuple[str, ...]) -> None:
    (planned,) = cases(rtt_ms=REGIONS, locations=locations)
    assert planned.case.locations == places
    assert planned.connections == planned.case.parameters["connections"] == max(1, len(places))


def test_all_places_have_as_many_connections_in_any_number_of_processes() -> None:
    planned = cases(locations="all", clients=10, connections=[1, 2, 4, None], processes=2, rate=100)
    assert [one.connections for one in planned] == [3, 6, 10]
    shares = [share_of(planned[0], number, 2) for number in range(2)]
    assert [(one.clients, one.connections) for one in shares] == [(7, 2), (3, 1)]
    assert [one.operations_per_second for one in shares] == pytest.approx([70, 30])


def test_any_value_of_a_setting_reaches_the_class_and_has_a_plain_label() -> None:
    values = [np.int64(8), 8, False, None, math.inf, (1, 2), "fast", min]
    planned = cases(protocol=Tunable, settings={"mode": values, "wait_s": 1})
    assert [one.load.setup.node.mode for one in planned] == values[1:]
    labels = [one.case.parameters["mode"] for one in planned]
    assert labels == [8, False, "none", "inf", "(1, 2)", "fast", "min"]
    assert {one.load.setup.node.wait_s for one in planned} == {1}


def test_a_variant_has_settings_too_and_each_value_has_one_cluster() -> None:
    *variants, raft, _ = cases(
        protocol=[Patient, "raft"], settings={"_factor": [1, 3]}, clients=[1, 2]
    )
    assert [one.setup.variant._factor for one in variants] == [1, 3, 1, 3]
    assert len({one.group for one in variants}) == 2
    assert (raft.case.inapplicable, raft.case.name) == (("_factor",), cases(clients=1)[0].case.name)


@pytest.mark.parametrize(
    ("grid", "message"),
    [
        ({"locations": ["ohio", "lima"]}, "locations has 'lima': .* 'ohio', 'paris', 'tokyo'"),
        ({"locations": 4}, "locations has 4"),
        ({"locations": []}, "one list of places"),
        ({"locations": [["ohio"], ["paris"]]}, "not an axis"),
        ({"locations": "all", "clients": 2}, "each of the 3 locations needs a client"),
        ({"conflicts": [0, 2]}, "conflicts=2: expected a fraction"),
        ({"settings": ["mode"]}, "expected a dictionary"),
        ({"settings": {"mood": 1}}, "none of your protocols has .* mode"),
        ({"settings": {"log": 1}}, "none of your protocols has"),
        ({"settings": {"on_request": 1}}, "none of your protocols has"),
        ({"settings": {"mode": 1}, "protocol": "raft"}, "none of your protocols has"),
        ({"settings": {"clients": 1}}, "already a parameter or a column"),
        ({"settings": {"p99_ms": 1}}, "already a parameter or a column"),
        ({"settings": {"mode": []}}, "at least one value"),
        ({"settings": {"mode": [lambda: 1, lambda: 2]}}, "both shown as '<lambda>'"),
        ({"settings": {"operations": [("swap",)]}}, "operations is"),
    ],
)
def test_a_bad_value_is_refused(grid: dict[str, Any], message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        plan_grid({"protocol": Tunable, "rtt_ms": REGIONS} | grid)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"conflicts": 0.5, "keys": 2}, "pass only one"),
        ({"conflicts": 1.5}, "from 0 to 1"),
        ({"conflicts": 0, "state_machine": Quorum, "calls": print}, "conflicts= does not apply"),
    ],
)
def test_an_experiment_refuses_bad_conflicts(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        Experiment(**arguments)


def test_a_grid_file_has_all_three(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    file = tmp_path / "grid.toml"
    file.write_text(
        f'protocol = "{__name__}:Tunable"\nlocations = [1, 3]\nconflicts = ["none", 0.02]\n'
        '[settings]\nmode = ["none", true]'
    )
    with file.open("rb") as stream:
        loads = [planned.load for planned in read_grid(stream).plan.cases]
    assert [(one.locations, one.conflicts, one.setup.node.mode) for one in loads] == [
        ((1, 3), conflicts, mode) for conflicts in (None, 0.02) for mode in (None, True)
    ]


@pytest.mark.usefixtures("processes")
def test_no_setting_can_have_the_name_of_a_column(tmp_path: Path) -> None:
    grid: dict[str, Any] = {
        "fault": [None, "kill"],
        "rate": [None, 50],
        "conflicts": 0,
        "rounds": 1,
    }
    grid |= {"trials": 1, "seconds": 0.3, "clients": 3, "rtt_ms": REGIONS, "locations": "all"}
    results = sweep(["raft", Quorum], **grid, backend="simulated", out=tmp_path)
    for name in {*results.to_pandas(), *results.samples()}:
        with pytest.raises(BadArgument, match="already a parameter or a column"):
            plan_grid({"protocol": Tunable, "settings": {name: 1}})


def test_a_debugger_does_not_add_arguments() -> None:
    def trace(frame: Any, *_: object) -> Any:
        return trace if frame.f_code is sweep.__code__ and frame.f_locals else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        with pytest.raises(BadArgument, match="rounds=0"):
            sweep(rounds=0)
    finally:
        sys.settrace(before)
