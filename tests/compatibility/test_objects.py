"""The objects that releases have stored open, are not taken for edited, and upgrade by name."""

import pickle
from pathlib import Path

import pytest

from raycons.runtime.objects.code.definition import installation
from tests import releases
from tests.runtime.objects import programs
from tests.runtime.objects.group import RemoteGroup


@pytest.mark.long
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("version", [pytest.param("0.9.0", marks=pytest.mark.long), "0.10.0"])
def test_each_idiom_continues_from_a_snapshot_and_from_the_journal(
    version: str, tmp_path: Path
) -> None:
    release = releases.check_out(releases.VERSIONS[version], tmp_path / "release")
    releases.run(release, "tests.compatibility.stored_objects", str(tmp_path))
    stored = pickle.loads((tmp_path / "stored.pickle").read_bytes())
    assert len(stored) > 50
    for number, ((title, form), (digest, log, state)) in enumerate(stored.items()):
        group = RemoteGroup(None, members=1)
        group.log, group.states = log, [state]
        group.restart(0)
        group.add_member()
        for stage in programs.STAGES[2:]:
            root, text = programs.write(tmp_path / str(number), form, [title], stage)
            with programs.loaded(root, text, form) as main:
                if stage in programs.UPGRADES:
                    assert group.install(main.Shop, programs.version_at(stage)) == [], title
                else:
                    assert installation(main.Shop).info.digest == digest, title
                programs.compare(main.Shop, group.perform, stage)
        group.idle()
        assert group.divergence() == "", title
