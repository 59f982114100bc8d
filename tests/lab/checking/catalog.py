"""Variants that `check` must reject, and those it must pass."""

from collections.abc import Callable
from typing import Any

from raycons.lab import MultiPaxos, Raft

Rule = Callable[..., Any]


def raft(**rules: Rule) -> Any:
    return type("Variant", (Raft,), rules)


def paxos(**rules: Rule) -> Any:
    return type("Variant", (MultiPaxos,), rules)


def votes(rule: Rule) -> Any:
    return raft(log_is_up_to_date=staticmethod(rule))


def commits(rule: Rule) -> Any:
    return raft(may_commit=staticmethod(rule))


def picks(rule: Rule) -> Any:
    return paxos(pick_value=staticmethod(rule))


def best(key: Rule) -> Any:
    return picks(lambda accepted: max(accepted, key=lambda it: key(it, accepted)))


def copies(proposal: Any, accepted: list[Any]) -> int:
    return sum(other.entry == proposal.entry for other in accepted)


def half(_: Any, members: set[str], voters: set[str]) -> bool:
    return 2 * len(members) >= len(voters)


def everyone(_: Any, members: set[str], voters: set[str]) -> bool:
    return members == voters


def anyone(_: Any, members: set[str], voters: set[str]) -> bool:
    return bool(members)


def m1_breaks_ties(_: Any, members: set[str], voters: set[str]) -> bool:
    return (2 * len(members), "m1" in members) > (len(voters), False)


DISJOINT = {
    "commits alone": raft(is_commit_quorum=anyone),
    "commits with two": raft(is_commit_quorum=lambda _, m, v: len(m) >= 2),
    "commits with exactly two": raft(is_commit_quorum=lambda _, m, v: len(m) in (2, len(v))),
    "commits in one zone": raft(is_commit_quorum=lambda _, m, v: len(m) > 2 or m >= {"m4", "m5"}),
    "m3 commits alone": raft(is_commit_quorum=lambda s, m, v: len(m) > 2 or s.member == "m3"),
    "assumes its own sync": raft(is_commit_quorum=lambda s, m, v: 2 * len({*m, s.member}) > len(v)),
    "elected by half": raft(is_election_quorum=half),
    "elected alone": raft(is_election_quorum=anyone, is_commit_quorum=everyone),
    "m2 elects itself": raft(is_election_quorum=lambda _, m, v: 2 * len(m) > len(v) or "m2" in m),
    "both phases with half": paxos(is_prepare_quorum=half, is_accept_quorum=half),
    "prepares with two": paxos(is_prepare_quorum=lambda _, m, v: len(m) >= 2),
    "accepts with two": paxos(is_accept_quorum=lambda _, m, v: len(m) >= 2),
    "m1 accepts alone": paxos(is_accept_quorum=lambda _, m, v: len(m) > 2 or "m1" in m),
}
UNSAFE = {
    "votes by index": votes(lambda it, own: it.index >= own.index),
    "votes by term": votes(lambda it, own: it.term >= own.term),
    "votes by index first": votes(lambda it, own: (it.index, it.term) >= (own.index, own.term)),
    "votes by either": votes(lambda it, own: it.term > own.term or it.index >= own.index),
    "votes by the sum": votes(lambda it, own: it.term + it.index >= own.term + own.index),
    "forgives one entry": votes(lambda it, own: (it.term, it.index + 1) >= (own.term, own.index)),
    "forgives one term": votes(lambda it, own: it.term + 1 >= own.term and it.index >= own.index),
    "commits any term": commits(lambda entry, term: True),
    "commits two terms back": commits(lambda entry, term: entry.term >= term - 2),
    "picks nothing": picks(lambda accepted: None),
    "picks the first": picks(lambda accepted: accepted[0]),
    "picks the last": picks(lambda accepted: accepted[-1]),
    "picks if unanimous": picks(lambda all: all[0] if copies(all[0], all) == len(all) else None),
    "picks the lowest": best(lambda it, _: -it.ballot),
    "picks the most common": best(lambda it, accepted: (copies(it, accepted), it.ballot)),
    "picks the rarest": best(lambda it, accepted: (-copies(it, accepted), it.ballot)),
    "picks the newest value": best(lambda it, _: it.entry.term),
    "prefers commands": best(lambda it, _: (bool(it.entry.data), it.ballot)),
}
SAFE = {
    "commits with half": raft(is_commit_quorum=half),
    "commits with all": raft(is_commit_quorum=everyone),
    "elected by all": raft(is_election_quorum=everyone, is_commit_quorum=anyone),
    "m1 breaks ties": raft(is_election_quorum=m1_breaks_ties, is_commit_quorum=m1_breaks_ties),
    "votes by both": votes(lambda it, own: it.term >= own.term and it.index >= own.index),
    "commits the previous term": commits(lambda entry, term: entry.term >= term - 1),
    "waits twice as long": raft(election_timeout=lambda self: 2 * Raft.election_timeout(self)),
    "prepares with half": paxos(is_prepare_quorum=half),
    "prepares alone": paxos(is_prepare_quorum=anyone, is_accept_quorum=everyone),
    "counts after the ballot": best(lambda it, accepted: (it.ballot, copies(it, accepted))),
}
