"""A release that lacks a method of an actor can still load the actor's class."""

from __future__ import annotations

import pickle

import pytest
import ray
from ray import cloudpickle

from raycons.member.process.actor import Member
from raycons.member.runtime.portable import portable


def test_the_class_of_a_member_loads_without_one_of_its_methods(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plain, made = (
        cloudpickle.dumps(ray.remote(kind).__ray_metadata__.modified_class)
        for kind in (Member, portable(Member))
    )
    monkeypatch.delattr(Member, "keep_gateways")
    with pytest.raises(AttributeError, match="keep_gateways"):
        pickle.loads(plain)
    assert pickle.loads(made).__name__ == "Member"
