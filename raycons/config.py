"""The settings of members and clusters; units are in the names."""

import msgspec

# The protocols; the first is the default.
PROTOCOLS = ("raft", "multipaxos", "caspaxos")
WITH_A_LOG = ("raft", "multipaxos")  # and a leader; CASPaxos has neither

KIB = 1024
MIB = 1024 * 1024
# The maximum overhead of a message between members, without its command or record.
ENVELOPE_BYTES = 32 * KIB

SMALL_WINDOW = 8  # messages in flight to a follower that is near or slow
# Stands for a window that grows with the round trip. It is a large number rather than None or 0,
# because members of 0.10.0 must be able to run with it.
ADAPTIVE_WINDOW = 65535


class RaftSettings(msgspec.Struct, frozen=True):
    """Settings for a Raft or MultiPaxos replica. The defaults suit a single data center."""

    election_timeout_s: float = 0.2  # followers wait between this and twice this
    heartbeat_interval_s: float = 0.06  # short enough for three heartbeats in an election timeout
    idle_after_s: float = 1.0  # after this time without requests, heartbeats are less frequent:
    idle_pace: int = 5  # the usual interval is multiplied by this
    reconnect_stagger_s: float = 0.004  # between the pre-votes of followers after a lost connection
    head_start: float = 0.1  # the first candidate has no rival for this share of the timeout
    disk_stall_s: float = 1.0  # after this long a sync, a leader makes way for a faster disk
    # Unacknowledged Appends to one follower. By default 8, and more for a distant follower that
    # keeps up. Any other number is a fixed limit.
    max_inflight_messages: int = ADAPTIVE_WINDOW
    max_inflight_bytes: int = 8 * MIB
    max_append_bytes: int = 1 * MIB  # entries in one Append; a larger entry is sent alone
    max_uncommitted_bytes: int = 64 * MIB  # the leader refuses more, except one larger proposal
    max_tail_bytes: int = 8 * MIB  # entries in memory; older ones are read from the store
    caught_up_entries: int = 64  # a joining replica this close to the leader becomes a voter
    transfer_timeout_s: float = 1.0
    lease_margin: float = 0.1  # share by which the leader shortens a lease, for clock drift
    # How long the leader may defer entries and read confirmations for followers that no quorum
    # needs. If the others do not answer for this time, it sends to all.
    thrift_s: float = 0.01


class Roles(msgspec.Struct, frozen=True, kw_only=True):
    """The number of actors for each role in a MultiPaxos cluster with separate roles."""

    proposers: int = 2  # one is the leader, the others are standbys
    proxies: int = 2  # send proposals to the acceptors for the leader; with 0, it sends them itself
    acceptors: int = 3  # a quorum must run; with the default, `quorums=` sets their number
    replicas: int = 3  # have the state, and answer clients


class RegisterSettings(msgspec.Struct, frozen=True):
    """The settings of a member of a CASPaxos cluster.

    Timeouts and pauses are lower bounds: they grow with the measured round trip.
    """

    patience_s: float = 0.3  # the timeout of a phase, after which its request is repeated
    read_patience_s: float = 0.05  # the timeout of a read while its answers differ or are missing
    first_backoff_s: float = 0.003  # the pause after a rejected ballot; doubles
    last_backoff_s: float = 0.3
    give_up_s: float = 3.0  # the timeout of a request without a quorum
    max_waiting: int = 1024  # requests for one key; above this, new frames are refused
    collect_after_s: float = 5.0  # the age at which tombstones are collected
    step_patience_s: float = 2.0  # the timeout of a step in a collection or a change of members
    max_sessions: int = 512  # clients whose answers a register stores
    max_answer_bytes: int = 1 * MIB  # the total size of these answers


class MemberSettings(msgspec.Struct, frozen=True):
    """The limits and intervals of a member."""

    max_key_bytes: int = 8 * KIB
    max_value_bytes: int = 1 * MIB
    max_frame_bytes: int = 16 * MIB  # of one message; the limit for commands is 32 KiB lower
    log_limit_bytes: int = 64 * MIB  # the log is compacted when it grows beyond this
    snapshot_chunk_bytes: int = 128 * KIB
    write_behind_s: float = 0.5  # the longest time until applied state is written to the store
    max_pending_reads: int = 100_000  # read requests that wait at one member
    due_pause_s: float = 0.02  # between two housekeeping commands (expiry, sweeps)
    session_ttl_s: float = 60.0  # has no effect: each client asks for the lifetime of its session

    @property
    def max_command_bytes(self) -> int:
        """The maximum command size, which leaves room for the other fields of a frame."""
        return self.max_frame_bytes - ENVELOPE_BYTES
