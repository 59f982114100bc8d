"""The first use of a cluster whose members were upgraded from 0.9.0."""

import contextlib
from typing import Any

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.features.state_machine.remote import RemoteClass, Steps
from raycons.runtime.objects.versions import examination
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.objects import Call, Query
from tests.runtime.objects.group import Group


class Shelf:
    def put(self, thing: Any) -> None: ...

    @property
    def size(self) -> int:
        return 0


def drive(group: Group, steps: Steps) -> None:
    with contextlib.suppress(StopIteration):
        request = next(steps)
        while True:
            outcome = group.commit(request)[0] if type(request) is Call else group.ask(request)
            request = steps.send(outcome)


def upgraded() -> tuple[Group, RemoteClass]:
    group, remote = Group(Shelf, format=8), RemoteClass()
    drive(group, remote.look_up("put", 1))
    with pytest.raises(AttributeError):
        drive(group, remote.look_up("size", 1))
    group.format = VERSION
    return group, remote


def test_it_can_be_a_property() -> None:
    group, remote = upgraded()
    drive(group, remote.look_up("size", 1))
    assert remote.kinds["size"] is Query


def test_it_cannot_need_a_package_that_the_members_lack(monkeypatch: pytest.MonkeyPatch) -> None:
    import pandas as pd

    group, remote = upgraded()
    monkeypatch.setattr(examination, "_is_missing", lambda module: module.startswith("pandas"))
    with pytest.raises(BadArgument, match="need pandas"):
        drive(group, remote.checked_request(("put", (pd.Series(np.ones(1)),), {}, 10_000), 1))
