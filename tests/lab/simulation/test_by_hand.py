"""Paxos by hand: a message arrives only when the caller delivers it."""

import pytest

from raycons.errors import BadArgument
from raycons.lab.simulation.by_hand import PaxosByHand


def test_a_value_is_chosen_once_a_majority_has_accepted_it() -> None:
    synod = PaxosByHand(acceptors=3, proposers=1)
    synod.propose("p1", b"blue")
    assert synod.deliver("prepare", of="a1") == ["p1 to a1: prepare 1.1"]
    assert synod.deliver("promise") == ["a1 to p1: promise 1.1"]
    assert synod.deliver("accept") == []  # one promise of three is no majority
    synod.deliver("prepare", "promise", "accept", of="a2")
    synod.deliver("accept", "accepted", of="a1")
    assert synod.proposers["p1"].state.chosen is None
    synod.deliver("accepted")
    assert synod.proposers["p1"].state.chosen == b"blue"
    assert "p1: b'blue' is chosen" in synod.chart().text()
    assert "p1 to a3: accept 1.1 b'blue', lost" in synod.chart().text()


def test_a_duel_ends_when_one_of_two_waits() -> None:
    synod = PaxosByHand(acceptors=1, proposers=2)
    synod.propose("p1", b"blue")
    synod.deliver("prepare", "promise")
    synod.propose("p2", b"green")
    synod.deliver("prepare", "promise")
    assert synod.deliver("accept", of="p1") == ["p1 to a1: accept 1.1 b'blue'"]
    assert synod.deliver("refusal") == ["a1 to p1: refuse 1.1, having promised 1.2"]
    synod.deliver("accept", "accepted")
    synod.try_again("p1")
    synod.deliver("prepare", "promise", "accept", "accepted")
    assert {each.state.chosen for each in synod.proposers.values()} == {b"green"}


def test_what_is_lost_never_arrives() -> None:
    synod = PaxosByHand(acceptors=2, proposers=1)
    synod.propose("p1", b"blue")
    synod.lose("prepare", of="a2")
    assert synod.deliver("prepare") == ["p1 to a1: prepare 1.1"]
    synod.deliver("promise")
    synod.try_again("p1")  # its patience is over: it asks those who have not answered
    assert synod.deliver("prepare") == ["p1 to a2: prepare 1.1"]


def test_names_that_do_not_exist_are_refused() -> None:
    synod = PaxosByHand()
    with pytest.raises(BadArgument, match="proposer='p3'"):
        synod.propose("p3", b"red")
    with pytest.raises(BadArgument, match="kind='vote'"):
        synod.deliver("vote")
    with pytest.raises(BadArgument, match="of='a4'"):
        synod.deliver("prepare", of="a4")
