"""Adds and removes members as an administrator does: through requests to the cluster."""

import contextlib
from collections.abc import Callable

import msgspec

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.errors import NotApplied, OutcomeUnknown, Refused, Unavailable
from raycons.lab.experiments.contract import BuiltInBackend, ImpossibleStep
from raycons.runtime.member.protocol import Action, AddLearner, RemoveReplica, ReserveId

POLL_S = 0.01
REQUEST_S = 5.0  # a client never repeats a change, even if it has sent it to a paused member


class MembershipChange:
    """One step. Its methods let time pass, and raise ImpossibleStep or Unavailable."""

    def __init__(self, backend: BuiltInBackend, step: str, timeout_s: float) -> None:
        self._backend, self._step, self._timeout_s = backend, step, timeout_s
        self._deadline = backend.now + timeout_s

    def reserve(self, id: ReplicaId) -> None:

        def request(current: Configuration) -> Action:
            membership.grown(current, id)
            return ReserveId()

        self._converge(lambda current: id in current.reserved, request)

    def add(self, joiner: AddLearner) -> None:
        """Add a running member, and wait until it has caught up and votes."""
        self._converge(
            lambda current: joiner.id in current.voters,
            lambda current: None if joiner.id in current.ids else joiner,
        )

    def remove(self, id: ReplicaId) -> None:

        def request(current: Configuration) -> Action:
            membership.remove(current, id)
            return RemoveReplica(id)

        self._converge(lambda current: id not in current.ids, request)

    def _converge(
        self,
        is_done: Callable[[Configuration], bool],
        request: Callable[[Configuration], Action | None],
    ) -> None:
        """Only the configuration counts, because the answer to a request can be lost."""
        backend = self._backend
        while (left_s := self._deadline - backend.now) > 0:
            with contextlib.suppress(NotApplied, OutcomeUnknown, Refused):
                status = backend.leader_status(left_s)
                current = msgspec.convert(status["configuration"], Configuration)
                index = status["configuration_index"]
                if current.ids and status["commit"] >= index and not current.joint:
                    if is_done(current):
                        return
                    try:
                        action = request(current)
                    except membership.BadChange as error:
                        refusal = ImpossibleStep(f"cannot {self._step}: {error}")
                        break
                    if action is not None:
                        left_s = max(POLL_S, self._deadline - backend.now)
                        backend.change_members(action, index, min(left_s, REQUEST_S))
                elif status["role"] != "leader" and _is_leaving(status["id"], current):
                    # The others close its links after the change, so it may never learn of the end.
                    backend.avoid(status["id"])
            backend.run(POLL_S)
        else:
            raise Unavailable.timed_out(
                f"could not {self._step} within {self._timeout_s:g} s. A change needs a quorum of "
                "the old members and of the new ones, and may still finish once it has them"
            )
        raise refusal


def _is_leaving(id: ReplicaId, configuration: Configuration) -> bool:
    return configuration.joint and id not in membership.leave_joint(configuration).ids
