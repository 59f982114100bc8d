"""Converts clients' management requests to changes of the configuration."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.member.protocol import Add, Code, Remove, Reserve

# The codes that clients get for a replica's reasons to refuse.
CODES = {
    "not-leader": Code.NOT_LEADER,
    "transferring": Code.UNAVAILABLE,
    "overloaded": Code.OVERLOADED,
    "congested": Code.OVERLOADED,
    "configuration-changed": Code.CONFIGURATION_CHANGED,
    "change-in-progress": Code.CHANGE_IN_PROGRESS,
    "no-such-member": Code.NO_SUCH_MEMBER,
    "last-voter": Code.LAST_VOTER,
    "invalid": Code.INVALID,
}


class Plan(NamedTuple):
    """How to carry out an action."""

    change: Callable[[Configuration], Configuration]
    value: int  # the value in the answer
    finished: Callable[[Configuration], bool]  # whether this committed configuration completes it


def plan(action: Reserve | Add | Remove, configuration: Configuration) -> Plan:
    """The plan for `action`, given `configuration`."""
    if isinstance(action, Reserve):
        return Plan(membership.reserve, configuration.next_id, lambda _: True)
    id = action.id
    if isinstance(action, Add):
        role = Role.JOINING if action.voter else Role.LEARNER
        joiner = Peer(id, action.nonce, role, replaces=action.replaces, host=action.host)
        return Plan(partial(membership.add, joiner=joiner), id, lambda _: True)
    return Plan(
        partial(membership.remove, id=id),
        id,
        lambda committed: not committed.joint and id not in committed.ids,
    )
