"""Changed rules, safe and unsafe."""

from collections.abc import Sequence, Set
from typing import Any

from raycons.lab import MultiPaxos, Raft


class VotesForAnyone(Raft):
    def log_is_up_to_date(self, candidate: Any, own: Any) -> bool:
        return True


class CommitsOldTerms(Raft):
    def may_commit(self, entry: Any, term: int) -> bool:
        return True


class CommitsAlone(Raft):
    def is_commit_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return bool(members)


class ElectedByHalf(Raft):
    def is_election_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return 2 * len(members) >= len(voters)


class PicksTheLowestBallot(MultiPaxos):
    def pick_value(self, accepted: Sequence[Any]) -> Any:
        return min(accepted, key=lambda proposal: proposal.ballot)


class ChoosesAlone(MultiPaxos):
    def is_accept_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return bool(members)


class FlexibleRaft(Raft):
    def is_election_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return len(members) >= len(voters) - 1

    def is_commit_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return len(members) >= 2

    def election_timeout(self) -> float:
        return self.random.uniform(0.1, 0.5)


class FlexiblePaxos(MultiPaxos):
    def is_prepare_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return len(members) >= len(voters) - 1

    def is_accept_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        return len(members) >= 2
