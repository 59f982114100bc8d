"""Ballots in an experiment's tables are strings that sort by their numbers."""

import json
import pickle

import msgspec
import pandas
import pytest
import yaml

from raycons.lab import Experiment


def numbers(ballot: str) -> list[int]:
    return [*map(int, ballot.split("."))]


@pytest.fixture(scope="module")
def x() -> Experiment:
    with Experiment("multipaxos", rtt_ms=20) as x:
        for _ in range(11):
            x.transfer(x.followers[0])
            x.run(0.05)
    return x


@pytest.mark.parametrize("name", ["elections", "logs"])
def test_ballots_sort_by_round(x: Experiment, name: str) -> None:
    table = getattr(x, name)().assign(group=0)
    ordered = sorted(map(str, table.term), key=numbers)
    assert ordered != sorted(ordered)
    for rows in table[::-1], pickle.loads(pickle.dumps(table)):
        assert (rows.term.min(), rows.term.max()) == (ordered[0], ordered[-1])
        assert rows.groupby("group").term.max().tolist() == ordered[-1:]
        assert rows.sort_values("term").term.tolist() == ordered
        assert rows.sort_values(["group", "term"]).term.tolist() == ordered
        assert rows.groupby("term").size().index.tolist() == [*dict.fromkeys(ordered)]
        assert sorted(rows.query("term > '9.9'").term) == [it for it in ordered if len(it) > 3]


def test_ballots_still_work_as_strings(x: Experiment) -> None:
    terms = x.elections().term
    last = str(terms.iloc[-1])
    assert (
        (terms == last).sum() == terms.isin([last]).sum() == terms.str.startswith(last).sum() == 1
    )
    assert {last: "found"}[terms.iloc[-1]] == "found"
    assert json.loads(terms.to_json(orient="values"))[-1] == last


def test_terms_of_raft_stay_numbers() -> None:
    with Experiment("raft", rtt_ms=20) as x:
        x.run(0.1)
    assert x.logs().term.dtype == int and x.elections().empty


@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_all_but_ballots_have_the_types_of_a_frame_that_a_user_builds(protocol: str) -> None:
    with Experiment(protocol, rtt_ms=20, clients=1) as x:
        x.kill(x.leader)
        x.run(1)
    default = pandas.Series(["text"]).dtype
    assert x.elections().leader.dtype == x.elections().cause.dtype == default
    for name in "operations", "outages", "steps", "placement", "elections", "messages", "logs":
        table = getattr(x, name)()
        assert table.columns.dtype == default
        for column, dtype in table.dtypes.items():
            if isinstance(dtype, pandas.StringDtype) and (protocol, column) != (
                "multipaxos",
                "term",
            ):
                assert dtype == default, f"{column} of {name}"
    table = x.elections().drop(columns=[] if protocol == "raft" else ["term"])
    pandas.testing.assert_frame_equal(table, pandas.DataFrame(table.to_dict("list")))


def test_the_remedies_in_the_manual_make_ballots_serializable(x: Experiment) -> None:
    table = x.elections()
    for plain in str(table.term[0]), json.loads(table.to_json(orient="records")):
        assert yaml.safe_load(yaml.safe_dump(plain)) == plain
        assert msgspec.json.decode(msgspec.json.encode(plain)) == plain


def test_a_ballot_in_a_pickled_table_of_0_10_0_loads() -> None:
    assert pickle.loads(b"craycons.lab.experiments.terms\nBallotText\n(V9.1\ntR.") < "12.2"
