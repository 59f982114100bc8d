"""The placeholders that show a batch's demand to Ray's autoscaler."""

import asyncio
from unittest import mock

import pytest

from raycons.features.jobs.maps.running import demand, executor
from raycons.features.jobs.maps.running.worker import CannotRun
from raycons.features.jobs.maps.storage.spec import BatchSpec


def test_no_placeholder_asks_for_lost_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ray would remember the failure, and start no worker after the files were uploaded again."""
    spec = BatchSpec("a", 9, environment=b'{"working_dir": "gcs://_ray_pkg_0.zip"}')
    placeholder, lost = mock.Mock(), mock.Mock(return_value="working_dir")
    monkeypatch.setattr(demand, "_placeholder", placeholder)
    monkeypatch.setattr(demand, "RENEW_S", 0.0)
    monkeypatch.setattr(executor, "lost_upload", lost)
    batch = executor.RayExecutor(mock.Mock(), "prod", "id")

    def placeholders() -> int:
        for _ in range(2):  # the first call only starts the clock
            batch.ask_for(3, spec)
        return placeholder.call_count

    assert placeholders() == 0
    with pytest.raises(CannotRun):
        asyncio.run(batch._check_uploads(spec))
    assert placeholders() == 0
    lost.return_value = ""
    asyncio.run(batch._check_uploads(spec))
    assert placeholders() == 3
