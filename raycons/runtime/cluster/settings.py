"""The settings of a cluster, and the list of those that its data depends on."""

import warnings
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal

import msgspec

from raycons.arguments import check_choice, check_int, check_number, check_seconds
from raycons.config import KIB, PROTOCOLS, MemberSettings, RaftSettings, Roles
from raycons.consensus.configuration import duties
from raycons.consensus.shapes import Majorities, Shape
from raycons.errors import BadArgument
from raycons.runtime.cluster.eligibility import Selector
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.transport.settings import TransportSettings
from raycons.util.numeric import whole_number

Storage = Literal["disk", "memory"]
TransportKind = Literal["tcp", "actor"]
Reads = Literal["read-index", "lease"]
Protocol = Literal["raft", "multipaxos", "caspaxos"]  # `raycons.config.PROTOCOLS`

MAX_REPLICAS = 15
LEASE_S = 0.2  # how long a follower's promise not to vote lasts, with reads="lease"
WINDOW = 128  # MultiPaxos: a configuration takes effect this many slots after its own


class ClusterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a cluster; stored beside each replica's data."""

    replicas: int = 3
    storage: Storage = "disk"
    protocol: Protocol = "raft"
    quorums: Shape = Majorities()  # of the replicas, or the separate acceptors, numbered from 1
    # how many actors play each role of MultiPaxos; None: each member plays all
    roles: Roles | None = None
    transport: TransportKind = "tcp"
    reads: Reads = "read-index"
    path: str | None = None  # the data root; None: each host's own default
    port_range: tuple[int, int] | None = None  # inclusive; None: any free port
    fault_injection: bool = False  # allows `fault`, for tests
    repair_grace_s: float = 30.0  # a replica that is away for longer is replaced
    raft: RaftSettings = RaftSettings()
    member: MemberSettings = MemberSettings()
    hosts: Selector | None = None  # those that may hold replicas; None: see `eligibility`
    # A pickled replacement for `EngineRunner`, with delayed links or changed rules. Only the
    # laboratory sets it, for temporary clusters with fault injection.
    runner: bytes = b""
    state_machine: bool = False  # whether the members run a user's object, whose code is in the log

    @property
    def size(self) -> int:
        """The number of members, if none is missing."""
        return len(duties(self.roles, self.replicas))

    @property
    def voters(self) -> int:
        """The number of members that form the quorums."""
        return self.replicas if self.roles is None else self.roles.acceptors

    @property
    def lease_s(self) -> float:
        """The value for the group's configuration; 0 without leases."""
        return LEASE_S if self.reads == "lease" else 0.0

    @property
    def window(self) -> int:
        """The value for the group's configuration; 0 if configurations take effect at once."""
        return WINDOW if self.protocol == "multipaxos" else 0


# Changing one of these requires another cluster; the others may change after a full stop.
BOUND_TO_DATA = (
    "replicas",
    "storage",
    "protocol",
    "quorums",
    "roles",
    "reads",
    "member",
    "state_machine",
)
COMPARED = (
    *BOUND_TO_DATA,
    "transport",
    "path",
    "port_range",
    "fault_injection",
    "repair_grace_s",
    "raft",
    "hosts",
)
# settings whose argument of `start` has another name
_ARGUMENTS = {"repair_grace_s": "repair_grace"}
_WITHOUT_EFFECT = frozenset({"session_ttl_s"})  # fields that are only accepted

FRAME_MARGIN_BYTES = 64 * KIB  # for everything in a frame besides keys and values
RANGE_BYTES = KeyValueSettings().max_range_bytes  # a range ends with the pair that exceeds this
MAX_FRAME_BYTES = TransportSettings().peer_buffer_bytes  # a peer's buffer holds one frame

# Fields that may be 0; all others must be positive.
_FROM_ZERO = frozenset(
    {
        "due_pause_s",
        "head_start",
        "lease_margin",
        "proxies",
        "reconnect_stagger_s",
        "thrift_s",
        "write_behind_s",
    }
)


def check_settings(settings: ClusterSettings) -> ClusterSettings:
    """Return valid settings, with plain numbers; warn about an even number of replicas.

    Raises BadArgument, with the name of the argument.
    """
    hint = "3 replicas tolerate one failure, and 5 tolerate two"
    replicas = check_int("replicas", settings.replicas, 1, MAX_REPLICAS, hint)
    if replicas % 2 == 0 and settings.quorums == Majorities():
        warnings.warn(
            f"replicas={replicas}: an even number tolerates no more failures than {replicas - 1} "
            f"would, and every write needs one more acknowledgement; {replicas - 1} or "
            f"{replicas + 1} is better",
            stacklevel=5,
        )
    roles = _check_roles(settings)
    check_choice("storage", settings.storage, ("disk", "memory"))
    protocol: object = settings.protocol
    if isinstance(protocol, type):
        raise BadArgument(
            f"protocol={protocol.__name__}: a cluster that keeps data only runs "
            f"{', '.join(PROTOCOLS)}; run your own class with raycons.lab.Experiment"
        )
    check_choice("protocol", settings.protocol, PROTOCOLS)
    if settings.protocol == "raft" and settings.quorums != Majorities():
        raise BadArgument(
            f"quorums={settings.quorums}: Raft supports only majorities: several candidates can "
            "share a term, so any two election quorums must intersect, or the term could have two "
            'leaders; use protocol="multipaxos" or protocol="caspaxos"'
        )
    check_choice("transport", settings.transport, ("tcp", "actor"))
    check_choice("reads", settings.reads, ("read-index", "lease"))
    if settings.protocol == "caspaxos" and settings.reads == "lease":
        raise BadArgument(
            'reads="lease" is for a protocol with a leader; leave it out with protocol="caspaxos"'
        )
    if settings.protocol == "caspaxos" and settings.state_machine:
        raise BadArgument(
            'state_machine needs a log, and protocol="caspaxos" has none: use "raft" or '
            '"multipaxos"'
        )
    check_choice("fault_injection", settings.fault_injection, (True, False))
    checked = msgspec.structs.replace(
        settings,
        replicas=replicas,
        roles=roles,
        port_range=_check_ports(settings.port_range),
        repair_grace_s=check_seconds("repair_grace", settings.repair_grace_s),
        raft=_check_raft(settings.raft),
        member=_check_member(settings.member),
    )
    _check_messages(checked.raft, checked.member)
    return checked


def _check_ports(ports: object) -> tuple[int, int] | None:
    if ports is None:
        return None
    if isinstance(ports, tuple | list) and len(ports) == 2:
        first, last = map(whole_number, ports)
        if first and last and 1 <= first <= last <= 65535:
            return first, last
    raise BadArgument(f"port_range={ports!r}: expected (first, last), both between 1 and 65535")


def _check_roles(settings: ClusterSettings) -> Roles | None:
    if settings.roles is None:
        return None
    roles = check_numbers("roles", settings.roles, Roles)
    if settings.protocol != "multipaxos":
        raise BadArgument(
            f"roles={roles} with protocol={settings.protocol!r}: only the roles of MultiPaxos can "
            'be separate; add protocol="multipaxos", or leave roles out'
        )
    if settings.replicas not in (ClusterSettings().replicas, roles.replicas):
        raise BadArgument(
            f"replicas={settings.replicas} and {roles}: roles already sets the number of "
            "replicas; omit replicas"
        )
    for name in roles.__struct_fields__:
        if getattr(roles, name) > MAX_REPLICAS:
            raise BadArgument(
                f"roles.{name}={getattr(roles, name)}: expected at most {MAX_REPLICAS}"
            )
    if roles.acceptors % 2 == 0 and settings.quorums == Majorities():
        warnings.warn(
            f"roles.acceptors={roles.acceptors}: an even number tolerates no more failures than "
            f"{roles.acceptors - 1} would, and every write needs one more acceptance",
            stacklevel=6,
        )
    return roles


def check_numbers[S: msgspec.Struct](name: str, settings: object, kind: type[S]) -> S:
    """Return `settings` with its times as `float`, and its sizes and counts as `int`.

    Raises BadArgument unless it is a `kind` in which all of them are valid.
    """
    if not isinstance(settings, kind):
        raise BadArgument(f"{name}={settings!r}: expected {kind.__name__}(...) from raycons")
    numbers: dict[str, float] = {}
    for field in msgspec.structs.fields(kind):
        label, value = f"{name}.{field.name}", getattr(settings, field.name)
        from_zero = field.name in _FROM_ZERO or field.default == 0
        if field.type is int:
            numbers[field.name] = check_int(label, value, 0 if from_zero else 1)
        elif from_zero:
            numbers[field.name] = check_number(label, value, "a number of 0 or more")
        else:
            numbers[field.name] = check_number(label, value, "a number above 0", above=0)
    return msgspec.structs.replace(settings, **numbers)


def _check_raft(raft: RaftSettings) -> RaftSettings:
    raft = check_numbers("raft", raft, RaftSettings)
    if raft.election_timeout_s <= raft.heartbeat_interval_s:
        raise BadArgument(
            f"raft.election_timeout_s={raft.election_timeout_s}: expected more than "
            f"heartbeat_interval_s={raft.heartbeat_interval_s}, or followers start elections "
            "between two heartbeats; about four times as much is usual"
        )
    for name in ("head_start", "lease_margin"):
        if getattr(raft, name) >= 1:
            raise BadArgument(f"raft.{name}={getattr(raft, name)}: expected a fraction below 1")
    return raft


def _check_member(member: MemberSettings) -> MemberSettings:
    member = check_numbers("member", member, MemberSettings)
    if member.max_frame_bytes > MAX_FRAME_BYTES:
        raise BadArgument(
            f"member.max_frame_bytes={member.max_frame_bytes}: expected at most {MAX_FRAME_BYTES}"
        )
    # An answer may contain such a value and others; a swap contains the expected and the new value.
    pair_bytes = member.max_key_bytes + member.max_value_bytes
    needed = pair_bytes + max(RANGE_BYTES, member.max_value_bytes) + FRAME_MARGIN_BYTES
    if needed > member.max_frame_bytes:
        raise BadArgument(
            f"member.max_value_bytes={member.max_value_bytes}: a message with such a value can "
            f"have {needed} bytes, more than max_frame_bytes={member.max_frame_bytes}; raise that "
            "limit, or allow only smaller values and keys"
        )
    return member


def _check_messages(raft: RaftSettings, member: MemberSettings) -> None:
    """Check that batched messages fit into a frame; otherwise members would retry them forever."""
    for name, size_bytes in (
        ("raft.max_append_bytes", raft.max_append_bytes),
        ("member.snapshot_chunk_bytes", member.snapshot_chunk_bytes),
    ):
        if size_bytes > member.max_command_bytes:
            raise BadArgument(
                f"{name}={size_bytes}: expected at most {member.max_command_bytes}, because a "
                f"message has at most max_frame_bytes={member.max_frame_bytes}"
            )


def settings_for_resume(
    before: ClusterSettings, asked: ClusterSettings, names: Collection[str]
) -> ClusterSettings:
    """The settings of a cluster that is started again: as before, except for those in `names`.

    >>> before = ClusterSettings(replicas=5, transport="actor")
    >>> now = settings_for_resume(before, ClusterSettings(transport="tcp"), {"transport"})
    >>> now.replicas, now.transport
    (5, 'tcp')
    """
    names = {*names}
    if "transport" in names and asked.transport != before.transport:
        names.add("raft")  # each transport has its own timing
    settings = msgspec.structs.replace(before, **{name: getattr(asked, name) for name in names})
    _check_messages(settings.raft, settings.member)
    return settings


def settings_for_restore(before: ClusterSettings, chosen: Mapping[str, Any]) -> ClusterSettings:
    """The settings of a cluster that is made of a backup: as before, except for those `chosen`.

    Other quorums than majorities, and separate roles, fit only the number of replicas for which
    they were made. With another number, majorities of undivided replicas decide. Likewise,
    majorities decide among another number of separate acceptors.

    >>> from raycons.consensus.shapes import Sizes
    >>> before = ClusterSettings(protocol="multipaxos", quorums=Sizes(2, 2))
    >>> [str(settings_for_restore(before, chosen).quorums) for chosen in ({}, {"replicas": 5})]
    ['prepare=2,accept=2', 'majority']

    Raises BadArgument.
    """
    others: dict[str, Any] = dict.fromkeys(("path", "port_range", "hosts"))
    others |= {"fault_injection": False, "runner": b""}
    replicas = before.replicas if before.roles is None else before.roles.replicas
    if chosen.get("replicas", replicas) != replicas:
        others |= {"quorums": Majorities(), "roles": None}
    if (roles := chosen.get("roles")) and roles.acceptors != before.voters:
        others["quorums"] = Majorities()
    return check_settings(msgspec.structs.replace(before, **others | {**chosen}))


def differences(running: ClusterSettings, asked: ClusterSettings, names: Sequence[str]) -> str:
    """The differences, such as "replicas is 3, asked for 5"; empty if there are none.

    >>> differences(ClusterSettings(), ClusterSettings(replicas=5), COMPARED)
    'replicas is 3, asked for 5'
    >>> asked = ClusterSettings(member=MemberSettings(session_ttl_s=5.0))
    >>> differences(ClusterSettings(), asked, COMPARED)
    ''
    """
    pairs: list[tuple[str, Any, Any]] = []
    for name in names:
        has, wants = getattr(running, name), getattr(asked, name)
        if name == "quorums":
            pairs.append((name, str(has), str(wants)))
        elif name == "hosts":
            has, wants = ("default" if each is None else dict(each) for each in (has, wants))
            pairs.append((name, has, wants))
        elif isinstance(has, msgspec.Struct) and isinstance(wants, msgspec.Struct):
            pairs += [
                (f"{name}.{field}", getattr(has, field), getattr(wants, field))
                for field in has.__struct_fields__
                if field not in _WITHOUT_EFFECT
            ]
        else:
            pairs.append((_ARGUMENTS.get(name, name), has, wants))
    return ", ".join(
        f"{name} is {has!r}, asked for {wants!r}" for name, has, wants in pairs if has != wants
    )
