"""Each idiom, in each form of a program, behaves like a plain object through all stages."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from . import programs
from .group import RemoteGroup
from .idioms import IDIOMS
from .ordinary_idioms import ORDINARY


def as_plain_object(shop: Any, group: RemoteGroup, stage: str) -> None:
    programs.compare(shop, group.perform, stage)


def run(
    titles: list[str],
    form: str,
    folder: Path,
    check: Callable[[Any, RemoteGroup, str], None] = as_plain_object,
) -> None:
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
            check(main.Shop, group, stage)
            group.idle()
            statuses = [machine.status() for machine in group.machines]
            for topic in ("divergence", "snapshot_problem", "lost_fields"):
                assert {status[topic] for status in statuses} == {""}
            if stage in ("edit", "move"):  # so later upgrades find live and restored copies
                group.restart(1)


@pytest.mark.sampled(8)
@pytest.mark.slow
@pytest.mark.parametrize(
    "form",  # the next test has all forms
    [pytest.param(it, marks=() if it == "script" else pytest.mark.long) for it in programs.FORMS],
)
@pytest.mark.parametrize("title", IDIOMS)
def test_an_idiom_behaves_like_a_plain_object(title: str, form: str, tmp_path: Path) -> None:
    run([title], form, tmp_path)


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize("form", programs.FORMS)
def test_all_idioms_work_together(form: str, tmp_path: Path) -> None:
    run([*IDIOMS], form, tmp_path)


def run_ordinary(titles: list[str], form: str, folder: Path) -> None:
    seen: dict[str, list[Any]] = {title: [] for title in titles}

    def check(_: Any, group: RemoteGroup, stage: str) -> None:
        for title, before in seen.items():
            group.call("put", title, programs.STAGES.index(stage) + 1)
            values = seen[title] = group.query("use", title)
            assert values[: len(before)] == before, f"{title}, {stage}"
            assert len({*map(repr, values)}) == len(values), f"{title}, {stage}: {values}"
            for _member in group.machines:
                group.change_leader()
                assert group.query("use", title) == values, f"{title}, {stage}"

    run(titles, form, folder, check)


@pytest.mark.sampled(3)
@pytest.mark.slow
@pytest.mark.parametrize("title", ORDINARY)
def test_an_ordinary_idiom_has_the_same_values_everywhere(title: str, tmp_path: Path) -> None:
    run_ordinary([title], "script", tmp_path)


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize("form", programs.FORMS)
def test_all_ordinary_idioms_work_together(form: str, tmp_path: Path) -> None:
    run_ordinary([*ORDINARY], form, tmp_path)
