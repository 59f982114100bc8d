"""From a grid to a plan, without a cluster."""

import inspect
import itertools
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from msgspec.structs import replace

from raycons import RaftSettings, Roles
from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab import Experiment, MultiPaxos, Node, Raft, sweep
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import begin_suite, missing_rounds
from raycons.lab.grids.axes import AXES
from raycons.lab.grids.files import read_grid
from raycons.lab.grids.planning import OPTIONS, plan_grid
from tests.lab.bench.test_records import ENVIRONMENT
from tests.lab.bench.test_suite import Meter, run

MATRIX = [[0, 10, 20], [10, 0, 30], [20, 30, 0]]


class Mine(MultiPaxos):
    pass


def cases(**grid: Any) -> list[Any]:
    return list(plan_grid(grid).cases)


def test_each_parameter_reaches_the_cluster_or_the_load() -> None:
    (planned,) = cases(
        protocol=Mine, replicas=5, clients=7, value_bytes=9, read_share=0.25, transport="actor",
        storage="memory", rtt_ms=20, election_timeout_ms=900, fault="pause", trials=4,
    )  # fmt: skip
    setup, load, settings = planned.setup, planned.load, planned.setup.settings
    assert (setup.variant, setup.rtt_ms, planned.fault, planned.trials) == (Mine, 20, "pause", 4)
    assert (settings.protocol, settings.replicas) == ("multipaxos", 5)
    assert (settings.transport, settings.storage) == ("actor", "memory")
    assert settings.raft.election_timeout_s == 0.9
    assert (load.clients, load.value_bytes, load.mix.read, load.mix.update) == (7, 9, 0.25, 0.75)


@pytest.mark.parametrize(
    ("grid", "count"),
    [
        ({"replicas": np.array([3, 5, 5]), "clients": range(1, 4), "fault": [None, "kill"]}, 12),
        ({"read_share": np.linspace(0, 1, 3), "clients": pd.Series([1, 2])}, 6),
        ({"rtt_ms": pd.DataFrame(MATRIX)}, 1),
        ({"rtt_ms": [0, MATRIX, np.float32(5)]}, 3),
        ({"protocol": "multipaxos", "roles": (2, 3, 3)}, 1),
        ({"protocol": "multipaxos", "roles": [None, "2,3,3", Roles(), (2, 5, 3, 1)]}, 3),
        ({"election_timeout_ms": [None, 200, 50]}, 2),
    ],
)
def test_each_distinct_combination_is_a_case(grid: dict[str, Any], count: int) -> None:
    assert len(cases(**grid)) == count


@pytest.mark.parametrize(
    ("grid", "message"),
    [
        ({"protocol": ["raft", "caspaxos"], "roles": "2,3,3"}, "- protocol='raft': roles="),
        ({"protocol": "multipaxos", "roles": "2,3"}, "roles='2,3': expected Roles"),
        ({"protocol": "caspaxos", "pre_vote": False}, "pre_vote= does not apply to CASPaxos"),
        ({"pre_vote": "no"}, "True or False"),
        ({"raft": {"thrift": 0}}, "no field 'thrift'"),
        ({"heartbeat_ms": [50, 500]}, "- heartbeat_ms=500.0: .*expected more than"),
        ({"protocol": ["raft", "caspaxos"], "fault": "transfer"}, "caspaxos has no leader"),
        ({"replicas": [3, 1], "fault": "kill"}, "- replicas=1: .* at least 3 replicas"),
        ({"protocol": "multipaxos", "roles": "1,3,3", "fault": "kill"}, "second proposer"),
        ({"replicas": [3, 5], "rtt_ms": MATRIX}, "- replicas=5: rtt_ms"),
        ({"rtt_ms": 5, "storage": "memory", "fault": "kill"}, "rtt_ms does not cover"),
        ({"rtt_ms": 400}, "raise election_timeout_ms"),
        ({"rtt_ms": float("nan")}, "rtt_ms=nan"),
        ({"protocol": ["raft", dict]}, "or a subclass"),
        ({"protocol": [Mine, type("Mine", (Raft,), {})]}, "two protocols are called 'Mine'"),
        ({"clients": []}, "at least one value"),
        ({"read_share": 50}, "from 0 to 1"),
        ({"value_bytes": 1 << 30}, "from 0 to 1048576"),
        ({"connections": 0}, "connections=0"),
        ({"rate": float("inf")}, "rate=inf"),
        ({"rate": 1, "seconds": 0.2}, "no operation is due"),
        ({"hosts": [3]}, "number of hosts"),
        ({"protocol": type("Own", (Node,), {}), "storage": "memory"}, "does not apply to Own"),
        ({"rounds": 0}, "rounds=0"),
    ],
)
def test_a_bad_grid_is_refused_before_anything_runs(
    grid: dict[str, Any], message: str, tmp_path: Path
) -> None:
    with pytest.raises(BadArgument, match=message):
        sweep(**grid, out=tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_tables_of_round_trips_are_read_as_in_an_experiment() -> None:
    shuffled = pd.DataFrame(MATRIX, index=[*"abc"], columns=[*"abc"])[[*"cab"]]
    triangle = [[0, 10, 20], [None, 0, 30], [None, None, 0]]
    (labeled,), (plain,) = cases(rtt_ms=[shuffled, triangle]), cases(rtt_ms=MATRIX)
    assert cases(rtt_ms=triangle) == [plain]
    assert labeled == replace(plain, case=replace(plain.case, labels=("a", "b", "c")))
    assert cases(rtt_ms=np.ones((5, 5)))[0].shape.replicas == 5


def test_impossible_combinations_can_be_skipped() -> None:
    with pytest.warns(UserWarning, match="replicas=1, fault='kill'"):
        kept = cases(replicas=[1, 3], fault=[None, "kill"], skip_impossible=True)
    assert len(kept) == 3


def test_a_protocol_is_measured_once_for_all_values_of_an_axis_that_it_lacks() -> None:
    raft, joint, separate = cases(
        protocol=["raft", "multipaxos"], replicas=5, roles=[None, "2,5,2,0"]
    )
    assert raft.case == replace(cases(replicas=5)[0].case, inapplicable=("roles",))
    assert (joint.setup.settings.size, separate.setup.settings.size) == (5, 9)
    assert len(cases(protocol=["raft", "caspaxos"], quorums=[None, "grid=2x2"], leader=[1, 2])) == 4


def test_a_sweep_has_the_protocol_arguments_of_an_experiment() -> None:
    load = {"keys", "read_level", "client_timeout", "seed", "state_machine", "calls"}
    measuring = {
        "processes",
        "max_p99_ms",
        "value_bytes",
        "transport",
        "storage",
        "down",
        "fault",
    }
    experiment = inspect.signature(Experiment).parameters.keys() - load
    assert experiment == (AXES.keys() - measuring - load) | {"backend", "hosts", "locations"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [
        {"roles": "2,5,2,0"},
        {"roles": (2, 3, 3)},
        {"roles": "2,3,2,0", "quorums": "prepare=4,accept=2"},
        {"quorums": "grid=2x3"},
        {"replicas": 4, "quorums": "prepare=3,accept=2"},
        {"election_timeout_ms": 250.5, "heartbeat_ms": 12.5},
        {"raft": RaftSettings(thrift_s=0), "election_timeout_ms": 400},
        {"raft": {"max_inflight_messages": 1}},
    ],
)
def test_each_spelling_means_the_same_cluster_as_in_an_experiment(
    arguments: dict[str, Any],
) -> None:
    (planned,) = cases(protocol="multipaxos", **arguments)
    with Experiment("multipaxos", clients=0, **arguments) as x:
        for name in "size", "roles", "quorums", "raft":
            assert getattr(planned.setup.settings, name) == getattr(x._spec.settings, name)
    assert planned.case.identity != cases(protocol="multipaxos")[0].case.identity


def test_rounds_alternate_and_start_each_cluster_once() -> None:
    plan = plan_grid(
        {"replicas": [3, 5], "clients": [1, 2, 3], "fault": ["kill", None], "rounds": 7}
    )
    rounds = missing_rounds(plan, ResultStore("nowhere"))
    assert [number for number, _ in rounds] == sorted([*range(7)] * 12)
    assert [one.case.family for _, one in rounds] == (["throughput"] * 3 + ["election"] * 3) * 14
    assert len([*itertools.groupby(rounds, lambda one: (one[0], one[1].group))]) == 7 * 2


def test_an_edited_variant_does_not_resume_old_rounds(tmp_path: Path) -> None:
    def measure(rule: Any) -> int:
        variant, meter = type("Edited", (Raft,), {"log_is_up_to_date": rule}), Meter()
        run(tmp_path, meter, plan_grid({"protocol": variant}))
        return len(meter.taken)

    assert measure(lambda *_: True) == 3
    assert measure(lambda *_: True) == 0
    with pytest.raises(BadArgument, match="variant_code_digest"):
        measure(lambda *_: False)

    # An earlier version may have computed another digest of the same class.
    records = ResultStore(tmp_path)
    suite = records.suite()
    assert suite is not None
    records.begin(replace(suite, environment=replace(suite.environment, raycons="old")))
    assert measure(lambda *_: False) == 3
    assert len(next(ResultStore(tmp_path / "raycons-old").results()).rounds) == 3


def test_a_folder_holds_one_grid(tmp_path: Path) -> None:
    run(tmp_path, Meter(), plan_grid({}))
    with pytest.raises(BadArgument, match="the grid lacks 1 of their combinations"):
        run(tmp_path, Meter(), plan_grid({"fault": "kill"}))


def test_only_added_values_are_measured(tmp_path: Path) -> None:
    first, second = Meter(), Meter()
    run(tmp_path, first, plan_grid({}))
    records = run(tmp_path, second, plan_grid({"replicas": [5, 3], "rate": [None, 100]}))
    assert len(second.taken) == 9 and set(first.taken).isdisjoint(second.taken)
    assert [len(result.rounds) for result in records.results()] == [3] * 4


def test_a_sweep_resumes_without_a_host_that_it_did_not_need(tmp_path: Path) -> None:
    def begin(machines: int) -> None:
        begin_suite(ResultStore(tmp_path), plan_grid({}), replace(ENVIRONMENT, machines=machines))

    begin(4)
    begin(3)
    with pytest.raises(BadArgument, match="machines was 4 and is 2"):
        begin(2)


def test_clients_share_one_connection_unless_they_get_more() -> None:
    assert [one.connections for one in cases()] == [1]
    assert [one.connections for one in cases(clients=[2, 9], connections=[4, None])] == [2, 2, 4, 9]


@pytest.mark.slow
def test_a_file_has_the_arguments_and_defaults_of_sweep(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    defaults = {name: one.default for name, one in inspect.signature(sweep).parameters.items()}
    assert defaults == {**{k: axis.default for k, axis in AXES.items()}, **OPTIONS, "out": None}
    file = tmp_path / "grid.toml"
    file.write_text(f'protocol = ["raft", "{__name__}:Mine"]\nfault = ["none", "kill"]')
    with file.open("rb") as stream:
        plan = read_grid(stream).plan
    assert plan == plan_grid({"protocol": ["raft", Mine], "fault": [None, "kill"]})


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("text", "message"), [("replica = 3", "did you mean 'replicas'"), ("a = None", "not valid")]
)
def test_the_command_refuses_a_bad_file(
    text: str, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "grid.toml").write_text(text)
    assert main.run(["bench", "suite", f"--grid={tmp_path}/grid.toml", f"--out={tmp_path}/o"]) == 2
    assert message in " ".join(capsys.readouterr().err.split())


def test_a_bound_applies_only_to_searches(tmp_path: Path) -> None:
    file = tmp_path / "grid.toml"
    file.write_text('rate = ["none", "auto"]\nmax_p99_ms = ["none", 50]\nfault = ["none", "kill"]')
    with file.open("rb") as stream:
        closed, kill, unbounded, bounded = read_grid(stream).plan.cases
    assert bounded.max_p99_ms == bounded.case.parameters["max_p99_ms"] == 50
    assert not any("max_p99_ms" in one.case.parameters for one in (closed, kill, unbounded))


@pytest.mark.parametrize(
    "change", [{"rate": 100}, {"fault": "kill"}, {"max_p99_ms": 0}, {"max_p99_ms": "50"}]
)
def test_a_useless_bound_is_refused(change: dict[str, object]) -> None:
    with pytest.raises(BadArgument, match="max_p99_ms"):
        plan_grid({"rate": "auto", "max_p99_ms": [50, 100]} | change)


def test_rounds_of_an_earlier_method_are_not_extended(tmp_path: Path) -> None:
    records = ResultStore(tmp_path)
    records.begin(replace(begin_suite(records, plan_grid({}), ENVIRONMENT), method=1))
    with pytest.raises(BadArgument, match="with a different method"):
        begin_suite(records, plan_grid({}), ENVIRONMENT)
