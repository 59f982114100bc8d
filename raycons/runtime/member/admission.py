"""Decides which peers may connect: the members of the configuration, but no copies of them."""

from raycons.consensus.configuration import Configuration
from raycons.runtime.member.storage.peers import PeerTable
from raycons.runtime.store.incarnations import Incarnation
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, Greeting, PeerId


def member_greeting(
    cluster: str, id: PeerId, nonce: int, store: Incarnation, address: tuple[str, int] | None = None
) -> Greeting:
    """How a member introduces itself after this opening of its store."""
    incarnation, opening, earlier = store.incarnation, store.opening, store.earlier
    return Greeting(SUPPORTED_VERSIONS, cluster, id, nonce, incarnation, opening, address, earlier)


def rejection_reason(
    own: Greeting, configuration: Configuration, book: PeerTable, greeting: Greeting
) -> str | None:
    """The reason why member `own` refuses the sender of `greeting`; None if it accepts it.

    A replica is identified by its id and the nonce of its store, so a new store under an old id is
    refused. A replica that is not in the configuration may be about to join with a reserved id.
    """
    if greeting.cluster != own.cluster:
        return f"this member belongs to cluster {own.cluster}"
    if greeting.id == 0:
        return None  # a client
    if greeting.id == own.id:
        return f"this member is replica {greeting.id} itself"
    listed = configuration.peer(greeting.id)
    if listed is not None:
        if listed.nonce != greeting.nonce:
            return f"replica {greeting.id} of the configuration has another store nonce"
    elif greeting.id < configuration.next_id and greeting.id not in configuration.reserved:
        return f"replica {greeting.id} is no longer part of the cluster"
    return book.rejection_reason(greeting)
