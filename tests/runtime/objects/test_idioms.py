"""Each idiom, in each form of a program, behaves like a plain object through all stages."""

from pathlib import Path

import pytest

from . import programs
from .group import RemoteGroup
from .idioms import IDIOMS


def run(titles: list[str], form: str, folder: Path) -> None:
    group = None
    for stage in programs.STAGES:
        with programs.loaded(*programs.write(folder, form, titles, stage), form) as main:
            group = group or RemoteGroup(main.Shop)
            if stage == "restart":
                group.idle()
                group.restart(0)
            elif stage == "new member":
                group.add_member()
            elif stage in programs.UPGRADES:
                before = programs.sources(titles, programs.STAGES[programs.STAGES.index(stage) - 1])
                if stage in ("same", "edit"):
                    is_edited = before != programs.sources(titles, stage)
                    assert group.is_edited(main.Shop) == is_edited
                assert group.install(main.Shop, programs.version_at(stage)) == []
            assert not group.is_edited(main.Shop)
            programs.compare(main.Shop, group.perform, stage)
            group.idle()
            statuses = [machine.status() for machine in group.machines]
            for topic in ("divergence", "snapshot_problem", "lost_fields"):
                assert {status[topic] for status in statuses} == {""}
            if stage in ("edit", "move"):  # so later upgrades find live and restored copies
                group.restart(1)


@pytest.mark.slow
@pytest.mark.parametrize("form", programs.FORMS)
@pytest.mark.parametrize("title", IDIOMS)
def test_an_idiom_behaves_like_a_plain_object(title: str, form: str, tmp_path: Path) -> None:
    run([title], form, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("form", programs.FORMS)
def test_all_idioms_work_together(form: str, tmp_path: Path) -> None:
    run([*IDIOMS], form, tmp_path)
