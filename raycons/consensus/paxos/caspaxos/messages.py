"""The messages between proposers and acceptors of registers.

    proposer   --Prepare-->  acceptors   --Promise | Refusal-->
    proposer   --Accept-->   acceptors   --Accepted | Refusal-->
    proposer   --Query-->    acceptors   --Told-->              a read that changes nothing
    acceptor   --TooLarge--> a proposer that expected a small value: see `window`

    collector  --Outgrow-->  proposers   --Outgrown-->          a register is about to be erased:
    collector  --Forbid-->   acceptors   --Forbidden-->         see `collection`
    collector  --CarryOn-->    acceptors

    member     --Listing-->  acceptors   --Listed-->            a membership change is in progress:
    member     --Inform-->   members     --Informed-->          see `runtime.member.caspaxos`
    member     --Inherit-->  acceptors   --Inherited-->
    acceptor   --Elsewhere--> the sender of a message of another epoch

Every request names the epoch of its configuration. An acceptor answers only requests of its own
epoch, so quorums of two configurations never mix.
"""

import msgspec

from raycons.config import KIB
from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.messages import Ballot

Key = bytes
Epoch = int  # rises with every change of the configuration
Age = int  # the age of a proposer; it rises before registers are erased
# Orders what registers remember about clients; see `raycons.runtime.state_machines.register`.
Stamp = int

SMALL_BYTES = 16 * KIB  # larger values are subject to flow control


class _Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    pass


# --- rounds ---------------------------------------------------------------------------------------


class Prepare(_Message, tag=1, frozen=True):
    """Phase 1a: promise to accept nothing below `ballot`, and report the accepted value."""

    key: Key
    ballot: Ballot
    age: Age
    epoch: Epoch
    if_small: bool = False  # see TooLarge


class Promise(_Message, tag=2, frozen=True):
    """Phase 1b; leaves only when the promise is on disk."""

    key: Key
    ballot: Ballot
    accepted: Ballot  # NO_BALLOT: nothing was accepted
    value: bytes
    erased: Stamp  # the highest stamp of any register that the sender erased


class Accept(_Message, tag=3, frozen=True):
    """Phase 2a: accept `value` under `ballot`, and promise `following` with it.

    With this promise, the same proposer can leave out phase 1 of its next change. NO_BALLOT: it
    asks for no promise.
    """

    key: Key
    ballot: Ballot
    value: bytes
    following: Ballot
    deleted: bool  # the value is a tombstone, to be collected
    age: Age
    epoch: Epoch


class Accepted(_Message, tag=4, frozen=True):
    """Phase 2b; leaves only when the value and the promise are on the sender's disk."""

    key: Key
    ballot: Ballot


class Refusal(_Message, tag=5, frozen=True):
    """The sender has promised a higher ballot than that of the Prepare or Accept."""

    key: Key
    ballot: Ballot  # the ballot that was rejected
    promised: Ballot


class Outdated(_Message, tag=6, frozen=True):
    """The Prepare or Accept was sent at an age that the sender rejects: start the round again."""

    key: Key
    ballot: Ballot


class Query(_Message, tag=7, frozen=True):
    """Ask for the accepted value, without any promise."""

    key: Key
    number: int  # echoed; negative: a client's probe, whose answer need not report the value
    epoch: Epoch
    if_small: bool = False  # see TooLarge


class Told(_Message, tag=8, frozen=True):
    """The answer to Query; the acceptor sends it only when the reported value is on disk."""

    key: Key
    number: int
    accepted: Ballot
    value: bytes


class TooLarge(_Message, tag=21, frozen=True):
    """The sender did not handle a request with `if_small`, because the value exceeds SMALL_BYTES.

    Members of 0.6.0 and earlier neither set nor read that field, so they never get this message.
    """

    key: Key
    size_bytes: int


# --- collection of tombstones ---------------------------------------------------------------------


class Outgrow(_Message, tag=9, frozen=True):
    """Collector to proposers: restart your rounds for these registers, above `round`."""

    number: int  # of the collection; echoed
    keys: tuple[Key, ...]
    round: int  # all later ballots are above it
    epoch: Epoch


class Outgrown(_Message, tag=10, frozen=True):
    """Proposer to collector: the sender has raised its age to `age`, and stored it on disk."""

    number: int
    age: Age


class Forbid(_Message, tag=11, frozen=True):
    """Collector to acceptors: reject messages that a proposer sent at a lower age than this."""

    number: int
    ages: tuple[tuple[int, Age], ...]
    epoch: Epoch


class Forbidden(_Message, tag=12, frozen=True):
    """The answer to Forbid; leaves only when the ages are on disk."""

    number: int


class CarryOn(_Message, tag=13, frozen=True):
    """Collector to acceptors: erase these registers, if they have not changed since."""

    registers: tuple[tuple[Key, Ballot], ...]
    stamp: Stamp  # their highest stamp
    epoch: Epoch


# --- configurations -------------------------------------------------------------------------------


class Elsewhere(_Message, tag=14, frozen=True):
    """The sender did not handle a request, because it is in another epoch."""

    epoch: Epoch  # the sender's


class Inform(_Message, tag=15, frozen=True):
    """This configuration is chosen; its proposers must use higher rounds than `round`."""

    epoch: Epoch
    configuration: Configuration
    round: int


class Informed(_Message, tag=16, frozen=True):
    """The sender is in this epoch; leaves only when that is on disk."""

    epoch: Epoch


class Listing(_Message, tag=17, frozen=True):
    """Which registers after `after` did you have when you were first asked in this epoch?"""

    number: int
    after: Key
    epoch: Epoch


class Listed(_Message, tag=18, frozen=True):
    """Some of the sender's registers, in order; none: there are no more."""

    number: int
    keys: tuple[Key, ...]
    erased: Stamp


class Inherit(_Message, tag=19, frozen=True):
    """Record that registers with stamps up to this one were erased."""

    number: int
    erased: Stamp
    epoch: Epoch


class Inherited(_Message, tag=20, frozen=True):
    """The answer to Inherit; leaves only when the stamp is on disk."""

    number: int


ToAcceptor = Prepare | Accept | Query | Forbid | CarryOn | Listing | Inherit
ToProposer = Promise | Accepted | Refusal | Outdated | Told | TooLarge
Message = (
    ToAcceptor
    | ToProposer
    | Outgrow
    | Outgrown
    | Forbidden
    | Elsewhere
    | Inform
    | Informed
    | Listed
    | Inherited
)


class Bundle(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """All messages from one member to another in one turn of the event loop.

    Together they need one write to the socket and one sync, for many keys.
    """

    messages: tuple[Message, ...]


CODES: dict[type[msgspec.Struct], int] = {Bundle: 96}
