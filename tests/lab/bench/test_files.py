"""`raycons bench map --job files`: its check of the output, and one small run."""

import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.cli import main
from raycons.errors import ClusterError
from raycons.lab.bench.files import site


@pytest.mark.parametrize("ids", [[0, 1], [0, 1, 1], [0, 1, 2, 2]])
def test_an_output_that_lacks_a_row_or_has_one_twice_is_refused(ids: list[int]) -> None:
    with site.new_place() as place:
        pq.write_to_dataset(pa.table({"id": ids}), f"{place.root}/out")
        with pytest.raises(ClusterError, match="each of 3 rows once"):
            site.check_each_row_once(place, "Ray Data", 3)


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_both_systems_run_the_same_job(capsys: pytest.CaptureFixture[str]) -> None:
    code = main.run(["bench", "map", "--job=files", "--units=4", "--rounds=1", "--format=json"])
    output = capsys.readouterr()
    assert code == 0, output.err
    ours, theirs = json.loads(output.out)["contenders"]
    assert (ours["name"], theirs["name"]) == ("map_batches", "Ray Data")
    ratio = theirs["seconds"]["median"] / ours["seconds"]["median"]
    assert theirs["ratio"]["median"] == pytest.approx(ratio, rel=0.05)
    assert min(ours[each]["median"] for each in ("worker_mb", "program_mb", "bytes_per_shard")) > 0


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("processes")
def test_a_small_batch_wastes_the_gpu_in_both_systems(capsys: pytest.CaptureFixture[str]) -> None:
    options = "--job=files", "--case=busy", "--units=16", "--rounds=1", "--format=json"
    code = main.run(["bench", "map", *options])
    output = capsys.readouterr()
    assert code == 0, output.err
    found = json.loads(output.out)
    assert len(found) == 8
    for each in found:
        assert 0 < each["utilization"]["median"] <= (16 / 512 if each["workload"] == "texts" else 1)
