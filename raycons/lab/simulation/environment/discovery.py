"""A client's search for members through Ray: which processes run, and what they answer."""

from collections.abc import Iterable
from typing import Protocol

from raycons.consensus.configuration import Duty
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.runtime.transport.contract import Address

# How long a search takes, as in `member.ray_support.rediscovery`:
ALL_ANSWER_S = 0.01  # if every running member answers
SOME_ANSWER_S = 0.5  # longer, if only some of them answer
ANSWER_TIMEOUT_S = 5.0  # if none answers


class ListedProcess(Protocol):
    """A member's process, as Ray lists it."""

    id: ReplicaId
    address: EndpointId
    duty: Duty
    running: bool
    paused: bool


def discover_members(
    client: EndpointId, members: Iterable[ListedProcess], network: Network
) -> tuple[dict[ReplicaId, Address], float]:
    """The members that answer the client, and how many seconds the search takes.

    Removed members answer, too, while they run. Ray's calls use the same network as all messages.
    """
    running = [member for member in members if member.running and member.duty.applies]
    answering = [
        member.id
        for member in running
        if not member.paused and not network.is_blocked(client, member.address)
    ]
    found = {id: Address("", id) for id in answering}
    if len(found) == len(running):
        return found, ALL_ANSWER_S
    return found, ALL_ANSWER_S + SOME_ANSWER_S if found else ANSWER_TIMEOUT_S
