"""Converts clients' management requests to changes of the configuration."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.member.protocol import AddLearner, RefusalCode, RemoveReplica, ReserveId

# The codes that clients get for a replica's reasons to refuse.
CODES = {
    "not-leader": RefusalCode.NOT_LEADER,
    "transferring": RefusalCode.UNAVAILABLE,
    "overloaded": RefusalCode.OVERLOADED,
    "congested": RefusalCode.OVERLOADED,
    "configuration-changed": RefusalCode.CONFIGURATION_CHANGED,
    "change-in-progress": RefusalCode.CHANGE_IN_PROGRESS,
    "no-such-member": RefusalCode.NO_SUCH_MEMBER,
    "last-voter": RefusalCode.LAST_VOTER,
    "invalid": RefusalCode.INVALID,
}


class MembershipPlan(NamedTuple):
    """How to carry out an action."""

    change: Callable[[Configuration], Configuration]
    value: int  # the value in the answer
    finished: Callable[[Configuration], bool]  # whether this committed configuration completes it


def plan_change(
    action: ReserveId | AddLearner | RemoveReplica, configuration: Configuration
) -> MembershipPlan:
    """The plan for `action`, given `configuration`."""
    if isinstance(action, ReserveId):
        return MembershipPlan(membership.reserve, configuration.next_id, lambda _: True)
    id = action.id
    if isinstance(action, AddLearner):
        role = Role.JOINING if action.voter else Role.LEARNER
        joiner = Peer(id, action.nonce, role, replaces=action.replaces, host=action.host)
        return MembershipPlan(partial(membership.add, joiner=joiner), id, lambda _: True)
    return MembershipPlan(
        partial(membership.remove, id=id),
        id,
        lambda committed: not committed.joint and id not in committed.ids,
    )
