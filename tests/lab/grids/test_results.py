"""The tables of a folder."""

import base64
import io
import re
from pathlib import Path

import pandas as pd
import pytest

from raycons.lab import load
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.first_screen.headlines import headlines
from raycons.lab.report.loading import read
from tests.lab.report.suites import fill, fill_plan


def test_tables_have_a_row_per_round_or_sample(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"replicas": [3, 5], "fault": [None, "kill"]}))
    results = load(tmp_path)
    rounds, samples = results.to_pandas(), results.samples()
    assert rounds.groupby(["protocol", "roles", "replicas", "fault"]).size().tolist() == [3] * 4
    assert rounds.failover_ms.notna().equals(rounds.fault == "kill")
    assert rounds.p50_ms.notna().equals(rounds.fault == "none")
    assert (samples.latency_ms.count(), samples.failover_ms.count()) == (6 * 200, 6 * 2)
    medians = samples.groupby(["case", "round"], observed=True).latency_ms.median().dropna()
    assert sorted(medians) == pytest.approx(sorted(rounds.p50_ms.dropna()), abs=0.002)

    (link,) = re.findall('text/csv;base64,(.*?)"', results.report().page.read_text())
    downloaded = pd.read_csv(io.BytesIO(base64.b64decode(link)))
    pd.testing.assert_frame_equal(*(one.drop(columns="problem") for one in (downloaded, rounds)))
    assert "Failover after a kill" in results._repr_html_()


def test_the_folder_of_a_suite_is_loaded_with_its_failures(tmp_path: Path) -> None:
    fill(tmp_path, rounds=1)
    results = load(tmp_path)
    (problem,) = results.to_pandas().problem.dropna()
    assert problem in results.failures[0]
    assert set(results.samples().family) == {"election", "simulated-election"}


def test_every_result_names_its_connections_and_rate(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"connections": [4, None], "rate": [100, 200]}))
    results = load(tmp_path)
    for table in results.to_pandas(), results.samples():
        assert (set(table.connections), set(table.rate)) == ({4, 64}, {100, 200})
    text = results.report().summary.read_text()
    assert "4 connections" in text and "one connection per client" in text


def test_the_clients_of_earlier_releases_shared_a_connection(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"connections": 7}))
    [file] = tmp_path.glob("results/*.json")
    file.write_text(file.read_text().replace('"connections": 7,', ""))
    assert set(load(tmp_path).to_pandas().connections) == {1}
    assert "other definitions" in load(tmp_path).report()[0].read_text()


def test_more_connections_than_clients_do_not_hide_that_axis(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"clients": [1, 16], "connections": 16}))
    assert set(load(tmp_path).to_pandas().connections) == {1, 16}
    text = load(tmp_path).report().summary.read_text()
    assert "clients 1 → 16" in text and "other definitions" not in text


@pytest.mark.usefixtures("processes")  # peers are asked for their versions
def test_the_headlines_of_the_suite_are_of_independent_clients(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_of("quick").only(["throughput", "peer"]))
    words = " ".join(each.words for each in headlines(read(tmp_path).results))
    assert "independent clients" in words and "batching" not in words


def test_a_report_replaces_its_own_summary_but_not_the_users_notes(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({}))
    (tmp_path / "notes.md").write_text("mine")
    for _ in range(2):
        assert load(tmp_path).report(tmp_path / "notes.html").summary == tmp_path / "notes-2.md"
    assert (tmp_path / "notes.md").read_text() == "mine"
