"""The handle of a durable actor, which outlives the Ray in which it was made."""

from types import SimpleNamespace

import pytest

from raycons.features.durable_actors import handles


def test_a_handle_finds_its_actor_again_in_another_ray(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ray itself raises a bare Exception there."""
    first, second = SimpleNamespace(call="first"), SimpleNamespace(call="second")
    connections, found = [b"1"], []

    def find(*wanted: object) -> object:
        found.append(wanted)
        return second

    monkeypatch.setattr(handles, "ray_connection_id", lambda: connections[-1])
    monkeypatch.setattr(handles, "is_actor_dead", lambda host: False)
    monkeypatch.setattr(handles, "find_host", find)
    actor = handles.DurableActor("prod", "gpu", "Budget", ("spend",), first, 2)
    assert actor._find_call() == "first"
    connections.append(b"2")
    assert [actor._find_call() for _ in range(3)] == 3 * ["second"]
    assert found == [("prod", "gpu", 2)]
