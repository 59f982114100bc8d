"""The settings of a client; units are in the names. The defaults suit one data centre."""

import msgspec

from raycons.config import KIB, MIB


class ClientSettings(msgspec.Struct, frozen=True):
    """Limits and timings of a client."""

    timeout_s: float = 10.0  # of an operation without its own timeout
    session_ttl_s: float = 60.0  # requested; the group may grant a different one
    machine: int = 0  # which of the group's state machines receives the commands
    only_member: int = 0  # use only this member, to read from a nearby one; 0: any

    max_frame_operations: int = 128  # a frame of reads may have fewer (`outbox`)
    max_frame_bytes: int = 512 * KIB  # a larger operation has its own frame
    max_in_flight_operations: int = 100_000
    max_in_flight_bytes: int = 256 * MIB

    first_backoff_s: float = 0.010  # after a refusal that names no other leader
    last_backoff_s: float = 0.200
    # The timeout of an attempt and the two limits on silence grow with the measured latency.
    attempt_timeout_s: float = 1.0  # after which a request is sent again; doubles
    last_attempt_timeout_s: float = 8.0
    silence_s: float = 0.3  # without a leader, the time after which to ask another member; doubles
    # If any member may answer a read of single keys, and the one that was asked sends nothing for
    # this time, another one is asked, too; doubles. A member that is behind may keep the read for
    # 50 ms.
    read_silence_s: float = 0.1
    deadline_grain_s: float = 0.010  # deadlines are rounded up to this, and share timers
    free_redirects: int = 3  # leader hints followed in a row without a pause
    rediscovery_interval_s: float = 0.5  # between searches for the members' addresses

    max_key_bytes: int = 8 * KIB
    max_value_bytes: int = 1 * MIB
    max_transaction_bytes: int = 4 * MIB
