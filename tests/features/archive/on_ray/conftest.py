from pathlib import Path

import pytest


@pytest.fixture
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The address of an archive that does not exist yet."""
    return tmp_path_factory.mktemp("shared") / "ml"
