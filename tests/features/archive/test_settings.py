"""The argument `archive`."""

from pathlib import Path

import numpy as np
import pytest

import raycons
from raycons import ArchiveSettings
from raycons.features.archive.settings import check_archive, check_outlives_ray


def test_the_variable_counts_unless_the_argument_is_given(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAYCONS_ARCHIVE", "gs://bucket//ml/")
    assert check_archive(None, "raft") == ArchiveSettings("gs://bucket/ml")
    assert check_archive(False, "raft") is None
    assert check_archive(Path("ml"), "raft") == ArchiveSettings(str(Path.cwd() / "ml"))
    assert check_archive(ArchiveSettings("/a", np.int64(60)), "raft") == ArchiveSettings("/a", 60.0)


@pytest.mark.parametrize(
    "archive",
    ["", True, 7, "s3:/bucket/ml", "s3://", "http://host/ml", ArchiveSettings("/a", max_lag=0.5)],
)
def test_a_bad_archive_is_refused_before_ray_starts(archive: object) -> None:
    with pytest.raises(raycons.BadArgument, match=r"archive.*expected"):
        raycons.start("ml", archive=archive)


def test_credentials_in_the_address_are_refused_and_not_repeated() -> None:
    with pytest.raises(raycons.BadArgument, match="environment") as raised:
        raycons.start("ml", archive="s3://key:hunter2@bucket/ml")
    assert "hunter2" not in str(raised.value)


def test_only_a_log_can_be_archived() -> None:
    with pytest.raises(raycons.Unsupported, match="caspaxos has none"):
        raycons.start("ml", archive="/a", protocol="caspaxos")


def test_a_folder_in_the_working_directory_of_a_job_is_refused(tmp_path: Path) -> None:
    for url in ("s3://bucket/ml", str(tmp_path / "session-2")):
        check_outlives_ray(url, str(tmp_path / "session"))
    with pytest.raises(raycons.BadArgument, match="would be deleted with this Ray"):
        check_outlives_ray(str(tmp_path.resolve() / "session/job/ml"), str(tmp_path / "session"))
