"""An experiment names each member's role, and calls a ballot a ballot."""

import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.lab import Experiment, load
from raycons.trace.animation import animation_data

from .test_saved import assert_same

ROLES = {"m1": "proposer", "m2": "proposer", "m3": "proxy"}
ROLES |= {"m4": "acceptor", "m5": "acceptor", "m6": "acceptor", "m7": "replica"}


@pytest.fixture(scope="module")
def x() -> Experiment:
    with Experiment("multipaxos", roles=raycons.Roles(proxies=1, replicas=1), rtt_ms=20) as x:
        x.run(0.1)
        x.kill(x.acceptors[0], x.leader)
        x.wait_for("election")
        x.run(0.1)
    return x


def words(svg: str) -> str:
    return " ".join(re.sub(r"(?s)<style>.*?</style>|<[^>]*>", " ", svg).split())


def test_the_members_are_listed_by_role_even_if_killed(x: Experiment) -> None:
    assert (x.proposers, x.proxies) == (["m1", "m2"], ["m3"])
    assert (x.acceptors, x.replicas) == (["m4", "m5", "m6"], ["m7"])


def test_without_separate_roles_each_member_plays_all() -> None:
    x = Experiment("multipaxos", rtt_ms=20)
    x.add()
    x.remove("m1")
    assert x.proposers == x.acceptors == x.replicas == ["m2", "m3", "m4"]
    assert not x.proxies and not x.trace().roles
    assert x.placement().role.tolist() == ["all"] * 4
    assert "follower, ballot 1." in x.trace().timeline()
    with pytest.raises(raycons.Unsupported, match='backend="ray"'):
        x.actor("m2")


def test_the_tables_have_a_role(x: Experiment) -> None:
    assert x.placement().set_index("member").role.to_dict() == ROLES
    logs = x.logs()
    assert logs.role.tolist() == [ROLES[name] for name in logs.member] != []


def test_the_pictures_name_roles_and_ballots(x: Experiment, tmp_path: Path) -> None:
    x.save(file := tmp_path / "run.svg")
    picture, trace = words(file.read_text(encoding="utf-8")), x.trace()[0.05:]
    for text in (picture, words(trace.timeline()), words(trace.chart().svg())):
        assert all(f"{name} {role}" in text for name, role in ROLES.items())
        assert f"acceptor, ballot {x.elections().term.iloc[-1]}" in text
        assert "term" not in text and not re.search(r"of replica|\(replica \d", text)
    assert "m5: follower" not in picture
    assert "m5 acceptor" in picture.partition("each entry shows its ballot")[2]


def test_each_form_of_a_trace_names_the_roles(x: Experiment, tmp_path: Path) -> None:
    trace = x.trace()
    assert "m4 (acceptor): crashed" in str(trace)
    assert str(trace.chart()).splitlines()[1].split() == [*ROLES.values()]
    scene = animation_data(trace)
    assert (scene["duties"], scene["noun"]) == ([*ROLES.values()], "ballot")
    for name, text in (("run.json", "m1 (proposer)"), ("run.log", "[proposer] leader, ballot")):
        trace.save(tmp_path / name)
        assert text in (tmp_path / name).read_text(encoding="utf-8")


def test_programs_still_find_followers_among_the_events(x: Experiment) -> None:
    trace = x.trace()
    for events in (trace.events, trace.chart().events):
        changes = [event for event in events if event.kind == "role" and event.actor == "m5"]
        assert {event.role for event in changes} == {"follower"}
        assert changes[-1].reason.startswith("replica ")


def test_a_saved_experiment_keeps_its_roles(x: Experiment, tmp_path: Path) -> None:
    x.save(file := tmp_path / "run.raycons")
    assert_same(load(file), x)


def leader_messages_per_write(**cluster: Any) -> float:
    with Experiment("multipaxos", **cluster) as x:
        x.run(0.1)
    own = x.messages().query("sender == @x.leader or receiver == @x.leader")
    count = own[~own.type.str.startswith("Heartbeat")]["count"].sum()
    return float(count / x.operations().ok.sum())


@pytest.mark.slow
def test_proxies_keep_the_leaders_messages_from_growing_with_the_acceptors() -> None:
    few, many = (leader_messages_per_write(roles=raycons.Roles(acceptors=n)) for n in (3, 9))
    assert many < 1.25 * few
    assert many < 0.6 * leader_messages_per_write(replicas=9)


@pytest.mark.slow
@pytest.mark.parametrize("rtt_ms", [0, 40])  # clients that are near do not probe otherwise
def test_clients_spread_again_after_a_rolling_restart(rtt_ms: float) -> None:
    roles = raycons.Roles(proposers=1, proxies=0, acceptors=1)
    with Experiment("multipaxos", roles=roles, clients=24, rate=200, rtt_ms=rtt_ms) as x:
        for replica in x.replicas:
            x.kill(replica)
            x.run(0.3)
            x.restart(replica)
            x.run(0.5)
        x.run(8)
        backend: Any = x._backend
        in_use = Counter(f"m{client.leader}" for client in backend._connections)
    assert min(in_use[replica] for replica in x.replicas) >= 2
    assert x.check()
