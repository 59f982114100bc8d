"""Ids for the connections of clients."""

import itertools

from raycons.runtime.transport.contract import ClientId

_numbers = itertools.count(1)


def too_many_clients_message(clients: int) -> str:
    """The message for a client that exceeds the limit."""
    return (
        f"this member has {clients} clients and no room for more: close handles that are not used, "
        "share one handle in each process, or raise the limit of open files (ulimit -n) where the "
        "members run"
    )


def next_client_id() -> ClientId:
    """An id that no other client connection of this process has or had, on any transport."""
    return next(_numbers)
