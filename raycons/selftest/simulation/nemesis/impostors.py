"""Impostors: processes that use the id of a member, with another disk.

    a copy       has the disk of an earlier incarnation of the member, as after the restore of a
                 backup, and may open it several times
    a stranger   has an empty store, newly created with the member's id

No member may accept a stranger, and no member that has met a later incarnation may accept a copy:
an impostor could vote twice, and acknowledge what its disk does not hold. The invariants do not
follow an impostor itself; but if one of its votes or acknowledgements counts, they find that.

A replica that never met the member cannot tell a copy from it. So a copy appears only if all other
members remember a later incarnation, and while no replica joins.
"""

from collections import Counter
from collections.abc import Callable

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import IMPOSTOR_ID_OFFSET, EndpointId
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.selftest.simulation.group import Group, GroupMember

MakeProcess = Callable[[ReplicaId, EndpointId], MemberProcess]


class ImpostorInjector:
    """Starts impostors and ends them. `counts` counts each kind."""

    def __init__(self, group: Group, make: MakeProcess) -> None:
        """`make` creates a process with a replica's id, at another address."""
        self._world = group.world
        self._network = group.network
        self._make = make
        self._random = group.world.random("impostors")
        self._living: MemberProcess | None = None
        self.active = True  # False: impostors no longer restart
        self.counts: Counter[str] = Counter()

    def start_impostor(
        self, member: GroupMember, others: list[GroupMember], configuration: Configuration
    ) -> None:
        """Start an impostor of `member` for a while, unless there is one already."""
        if self._living is not None or len(configuration.voters) < 2:
            return  # several impostors, or that of a lone voter, would be a quorum of their own
        images = [
            image
            for incarnation, image in member.earlier
            if all(other.has_recorded_incarnation(member.id, incarnation + 1) for other in others)
        ]
        address = IMPOSTOR_ID_OFFSET * (1 + self.counts.total()) + member.id
        impostor = self._make(member.id, address)
        if images and self._random.random() < 0.7:
            kind = "copy"
            impostor.nonce = member.nonce
            impostor.disk.write(self._random.choice(images))
            impostor.disk.sync()
        else:
            kind = "stranger"
            impostor.bootstrap(configuration)
        self.counts[kind] += 1
        self._world.log_event("impostor", kind, f"of {member}")
        self._living = impostor
        self._network.add(impostor)
        impostor.start()
        for _ in range(self._random.choice([0, 0, 1, 4])):
            self._world.after(self._random.uniform(0.0, 0.5), self._open_again, impostor)
        self._world.after(self._random.uniform(0.5, 3.0), self._end, impostor)

    def end_all(self) -> None:
        if self._living is not None:
            self._end(self._living)

    def _open_again(self, impostor: MemberProcess) -> None:
        """Restart the impostor: opening an old store again must not make it count as new."""
        if self._living is impostor and self.active:
            impostor.crash()
            impostor.restart()

    def _end(self, impostor: MemberProcess) -> None:
        if self._living is impostor:
            self._living = None
            impostor.destroyed = True
            impostor.crash()
            self._network.remove(impostor)
