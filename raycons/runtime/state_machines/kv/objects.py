"""The operations, queries and results of a user's object, in the format of the network and the log.

Each operation has an id: its entry's index times `MAX_PER_STEP`, plus its position in the entry.
The pickles in these messages are loaded only by members that run the object, and by its callers.
"""

import enum
from typing import ClassVar

import msgspec

BY_NAME_FORMAT = 9  # the first format of commands that pickles code by name, and has timers
BY_NAME = b"N"  # after the pickle of arguments: the caller can load the pickles of format 9
RETRIED = b"retry"  # the value of a `BUSY` outcome: the next query is a retry, too
WAITING = b"waiting"  # the value of a refusal: the method's condition is false
WRITES = b"writes"  # the value of `NO_METHOD`: this query changes the object, so send it as a call
UNKNOWN_CLASS = b"class"  # the value of a refusal: the caller must send a class's definition


class _Wire(msgspec.Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    pass


class ClassInfo(_Wire, frozen=True):
    """What callers must know about one version of the class."""

    name: str
    version: int
    methods: tuple[str, ...]  # which go through the log
    queries: tuple[str, ...]
    digest: str  # of its code, to detect an edit
    file: str  # the main program that defined it, if there was one


# --- operations -----------------------------------------------------------------------------------


class Call(_Wire, tag=120, frozen=True):
    """Call a method."""

    method: str
    arguments: bytes
    keywords: bytes = b""


class Install(_Wire, tag=121, frozen=True):
    """Create the object, or upgrade it if it has a lower version. Otherwise, do nothing."""

    info: ClassInfo
    code: bytes
    initial: bytes  # the object, if there is none yet
    seed: int  # of the calls' random numbers, likewise


class TryInstall(Install, tag=126, frozen=True):
    """Return the outcome that an `Install` would have for a dormant object, and change nothing.

    If an `Install` failed instead, the old code's Python could never replay that entry.
    """


class Checkpoint(_Wire, tag=122, frozen=True):
    """Take a snapshot and compute its `Digests`, unless `after` is not the latest checkpoint."""

    after: int  # -1: take one in any case
    applied: int = 0  # the id of the last operation that the proposer had applied


class LastCheckpoint(Checkpoint, tag=129, frozen=True):
    """A `Checkpoint` of a cluster that is about to stop, so no timer should run for a while."""


class Digests(_Wire, tag=123, frozen=True):
    """One member's digests at a checkpoint. The others compare them with their own."""

    checkpoint: int
    fields: dict[str, int]  # 0: it has no digest; empty if the snapshot has failed
    methods: dict[str, int]  # of their results since the checkpoint before; see `Results`


class Results(_Wire, tag=130, frozen=True):
    """One member's digests of the results of some calls. From format 10 on, the others compare."""

    after: int  # the id before the first call
    through: int
    methods: dict[str, int]


class Divergence(_Wire, tag=124, frozen=True):
    """Remember that the members' copies differ, until the next version."""

    version: int
    fields: tuple[str, ...] = ()
    methods: tuple[str, ...] = ()
    queries: tuple[str, ...] = ()  # one of them has changed a field; only before format 10
    stops: ClassVar[bool] = False


class StoppingDivergence(Divergence, tag=132, frozen=True):
    """A `Divergence` of copies that follow the rules of format 10. It stops the object."""

    stops: ClassVar[bool] = True


class CopyPart(_Wire, tag=131, frozen=True):
    """A part of the snapshot with which all members replace their copies; see `adoption`."""

    sender: int  # chosen at random for each attempt
    number: int  # 0 begins an attempt, and has no data
    data: bytes = b""
    is_last: bool = False
    differs: bool = False  # the sender's copy is not the one whose results callers got


class Skip(_Wire, tag=125, frozen=True):
    """Drop an earlier operation, at which all members have stopped. They look ahead for this."""

    id: int  # negative: it drops nothing, and marks how far its proposer must look ahead


class Fetched(_Wire, tag=127, frozen=True):
    """Callers have the outcomes of these calls, which were `DEFERRED`."""

    ids: tuple[int, ...]


class RunTimer(_Wire, tag=128, frozen=True):
    """Run the first of the object's timers, if it is due."""


Format8Operation = Call | Install | Checkpoint | Digests | Divergence | Skip
Format9Operation = Format8Operation | TryInstall | Fetched | RunTimer | LastCheckpoint
ObjectOperation = Format9Operation | Results | CopyPart | StoppingDivergence


# --- queries --------------------------------------------------------------------------------------


class _Query(_Wire, frozen=True):
    # A client treats it like a read of one key at the current revision.
    end: ClassVar[None] = None
    revision: ClassVar[int] = 0


class Query(_Query, tag=120, frozen=True):
    """Call a method that only reads."""

    method: str
    arguments: bytes
    keywords: bytes = b""
    is_retry: bool = False  # an earlier attempt may have begun, so this is the last one


class Describe(_Query, tag=121, frozen=True):
    """Return the encoded `Description`."""

    with_code: bool = False


class FetchResult(_Query, tag=122, frozen=True):
    """Return the outcome of a call whose status was `DEFERRED`."""

    id: int


class Examine(_Query, tag=123, frozen=True):
    """Return the encoded `Examination`, which a program needs to install its class. Format 9."""

    modules: tuple[str, ...] = ()  # that the new code imports
    package: str = ""  # that it needs in one release
    with_names: bool = False  # this takes as long as pickling the object

    @property
    def is_retry(self) -> bool:
        """Whether to treat it like the last attempt of a query, because it runs the user's code."""
        return self.with_names


class AwaitCondition(_Query, tag=124, frozen=True):
    """A long poll: answer when this call's condition may hold. Format 9.

    The outcome is `RETURNED` if so, `WAITING` without news, and else `REFUSED` with a reason.
    """

    id: int  # chosen by the caller
    method: str = ""  # "": end the earlier question with this id
    arguments: bytes = b""
    keywords: bytes = b""


ObjectQuery = Query | Describe | FetchResult | Examine | AwaitCondition


# --- results --------------------------------------------------------------------------------------


class Status(enum.IntEnum):
    """How an operation or a query has ended."""

    RETURNED = 0  # `value` is the result; `text` has warnings
    RAISED = 1  # `value` is the exception, if it can be pickled; `text` is its traceback
    RESULT_LOST = 2  # the method has run; `text` says why there is no result
    DEFERRED = 3  # the outcome is too large, or an upgrade is running: send `FetchResult`
    REFUSED = 4  # nothing was done; `text` says why
    NO_METHOD = 5  # nothing was done, because the caller's `ClassInfo` is out of date
    BUSY = 6  # nothing was done, because a copy is being restored or replaced: ask again


class CallOutcome(_Wire, tag=120, frozen=True):
    """The result of any of these operations and queries."""

    revision: int  # each call takes one, so they give the order of the calls
    id: int  # for a query, that of the last call before it
    time_us: int  # the replicated time of the call or the query
    value: bytes = b""
    notices: int = 0  # a checksum of `Description.notices`
    status: Status = Status.RETURNED
    text: str = ""
    stamp: bytes = b""  # only in an experiment, which repeats the call


def is_waiting(outcome: CallOutcome) -> bool:
    """Whether nothing was done, because a condition is false."""
    return outcome.value == WAITING and outcome.status is Status.REFUSED


class Description(_Wire, frozen=True):
    """The class that the members run, and what callers should be warned about."""

    info: ClassInfo | None  # None: there is no object yet
    classes: tuple[str, ...] = ()  # whose definitions the members have
    notices: dict[str, str] = {}  # by topic
    code: tuple[bytes, ...] = ()
    by_name: bool = False  # whether the log has format 9
    copied: tuple[str, ...] = ()  # as in the code's `Manifest`
    versions: dict[str, tuple[str, str]] = {}  # this field and the next are no longer used
    imported_digest: str = ""
    dormant: ClassInfo | None = None  # of an object whose code this member cannot run
    dormant_reason: str = ""
    dormant_call: int = 0  # the id of the last operation that the old code has run
    # As in the class's `Interface`:
    conditions: tuple[str, ...] = ()
    properties: tuple[str, ...] = ()
    cached_properties: tuple[str, ...] = ()
    is_deterministic: bool = False  # whether the object follows the rules of format 10


class Examination(_Wire, frozen=True):
    """What a member has, and what it lacks."""

    names: tuple[str, ...]  # the keys of its classes, and of the code that the object refers to
    missing: tuple[str, ...]  # of the modules
    package_digest: str
