"""The arguments and results of a member's actor."""

import enum

import msgspec

from raycons.charts.events import Event
from raycons.config import ADAPTIVE_WINDOW, SMALL_WINDOW, MemberSettings, RaftSettings
from raycons.consensus.configuration import Duty
from raycons.runtime.transport.contract import PeerId

FIXED_WINDOW = "fixed_window"  # a key of the encoded settings: see `with_default_window`


class MemberState(enum.StrEnum):
    """The state of a member's actor."""

    OPENING = "opening"
    VACANT = "vacant"  # there is no store for this identity here
    MADE = "made"  # the store is new, and waits for its first configuration
    SERVING = "serving"
    RETIRED = "retired"  # the store is corrupt or was removed from the group; never used again
    FAILED = "failed"  # the store cannot be opened now, or the replica failed; see the reason
    OUTDATED = "outdated"  # the group uses a format that needs a newer release
    CLOSED = "closed"


class MemberSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The constructor argument of a member's actor.

    Ray uses it again at every restart, on any host and even after the loss of the disk. So it only
    identifies the store to open, and never causes the creation of one.
    """

    cluster: str  # the name
    uuid: str
    id: PeerId
    secret: bytes
    storage: str  # disk | memory
    protocol: str = "raft"  # of `raycons.config.PROTOCOLS`
    duty: Duty = Duty.ALL  # for a new store; an existing store has its own
    transport: str  # tcp | actor
    path: str | None  # the root directory for data; None: the host's default
    port_range: tuple[int, int] | None
    fault_injection: bool
    raft: RaftSettings
    member: MemberSettings
    settings: bytes  # the cluster's settings, encoded; members store them
    runner: bytes = b""  # see `ClusterSettings`
    state_machine: bool = False  # likewise


class MemberInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A member's identity, state and address, for processes that found its actor by name."""

    uuid: str
    id: PeerId
    state: MemberState
    reason: str
    nonce: int
    incarnation: int
    host: str
    node: str
    pid: int
    address: tuple[str, int] | None
    transport: str
    storage: str
    duty: Duty = Duty.ALL
    secret: bytes
    settings: bytes


class TraceEvents(msgspec.Struct, frozen=True):
    """The events at a member since the last request."""

    began_s: float  # when its process started, in seconds since 1970, like all times here
    events: tuple[Event, ...]


def with_default_window(raft: RaftSettings, encoded_settings: bytes) -> RaftSettings:
    """`raft`, with the default window in place of the one that 0.10.0 and earlier stored.

    Their default was a fixed `SMALL_WINDOW`. If a user chooses that now, the settings say so.
    """
    stored = msgspec.json.decode(encoded_settings or b"{}")
    if raft.max_inflight_messages != SMALL_WINDOW or stored.get(FIXED_WINDOW):
        return raft
    return msgspec.structs.replace(raft, max_inflight_messages=ADAPTIVE_WINDOW)


def with_run(uuid: str, run: int) -> str:
    """The identity of the disks that a run of an archive creates for the cluster `uuid`.

    Stores, markers and greetings carry it in place of the UUID. So members and clients of earlier
    disks never meet these, although users see one cluster.

    >>> with_run("5f3a", 7), without_run("5f3a+7"), run_in("5f3a+7"), run_in("5f3a")
    ('5f3a+7', '5f3a', 7, 0)
    """
    return f"{uuid}+{run}"


def without_run(identity: str) -> str:
    """The cluster's UUID in the identity of its disks."""
    return identity.partition("+")[0]


def run_in(identity: str) -> int:
    """The run that has created these disks; 0 if none has."""
    return int(identity.partition("+")[2] or 0)
