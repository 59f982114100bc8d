"""What a transaction costs when nothing fails, counted while the roles run it.

The count ends when every participant has committed. All messages of a round travel at the same
time.
"""

from collections.abc import Sequence

import msgspec

from raycons.selftest.atomic_commit.contract import ActorName, CoordinatorRole, Role, Step


class Costs(msgspec.Struct, frozen=True):
    """The costs of a transaction, or of a part of it."""

    message_delays: int = 0  # one after the other
    messages: int = 0
    forced_writes: int = 0  # an actor waits for its disk before it sends or answers

    def __add__(self, later: Costs) -> Costs:
        return Costs(
            self.message_delays + later.message_delays,
            self.messages + later.messages,
            self.forced_writes + later.forced_writes,
        )


def costs_of(roles: Sequence[Role]) -> Costs:
    """Run one transaction of a protocol."""
    actors = {role.name: role for role in roles}
    first = roles[0]
    assert isinstance(first, CoordinatorRole)
    costs = Costs()
    round: list[tuple[ActorName, Step]] = [(first.name, first.start())]
    while sends := [(name, *send) for name, step in round for send in step.sends]:
        costs += Costs(1, len(sends))
        round = []
        for source, target, message in sends:
            step = actors[target].receive(source, message)
            if step is not None:
                actors[target] = step.role
                round.append((target, step))
                costs += Costs(forced_writes=step.forced)
    return costs
