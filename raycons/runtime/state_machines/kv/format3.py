"""The operations on claims and queues that format 3 of the log added; see `coordination`."""

from raycons.runtime.state_machines.contract import Wire


class ResumeClaim(Wire, tag=40, frozen=True):
    """Claim again what was granted under `token`, and ended with its lease, `former`.

    This fails if anybody else has claimed the same since. The answer is that to `Claim`. The former
    lease ends, if it has not yet: a client that resumes a claim has given it up.
    """

    lease: int
    number: int
    former: int
    token: int


class TakeAnother(Wire, tag=41, frozen=True):
    """Claim another item of the queue `name`, beside that of the claim `beside`, without waiting.

    The answer is that to `Take`. An item that was returned before is never with others, so that a
    program fails with the guilty one alone. For the same reason, items that are taken together are
    not dead-lettered when they return.
    """

    lease: int
    number: int
    name: bytes
    beside: int
    at_most_us: int = 0


class PushDeduplicated(Wire, tag=42, frozen=True):
    """Append an item to the queue `name`, unless it knows the `key`.

    It knows the key of each of its items, and for a time those of items that are done.
    """

    name: bytes
    value: bytes
    key: bytes
