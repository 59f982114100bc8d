"""A release that lacks a method of an actor can still load the actor's class."""

import pickle

import pytest
import ray
from ray import cloudpickle
from ray.util.tracing.tracing_helper import _inject_tracing_into_class

from raycons.runtime.member.actor import Member
from raycons.runtime.member.ray_support.portable import portable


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


def test_ray_accepts_the_class_in_a_release_without_its_repr(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made = cloudpickle.dumps(ray.remote(portable(Member)).__ray_metadata__.modified_class)
    assert repr(object.__new__(pickle.loads(made))) == "member"
    monkeypatch.delattr(Member, "__repr__")
    _inject_tracing_into_class(pickle.loads(made))  # as `ray.get_actor` does
