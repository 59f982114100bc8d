"""Shows a member in memory to programs on its host, which may need it while Ray's head is away.

A notice contains the cluster's secret. Only programs of the same user find it, and only while the
member's process lives (`system.notices`).
"""

import contextlib

import msgspec

from raycons.runtime.member.spec import MemberSpec
from raycons.runtime.system import notices as system
from raycons.runtime.transport.contract import Address, PeerId


class LocalEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """What a client needs to reach a member without Ray."""

    cluster: str  # the name
    uuid: str
    id: PeerId
    secret: bytes
    settings: bytes  # the cluster's, encoded
    address: Address
    head: str  # of the member's Ray


def publish_endpoint(member: MemberSpec, address: Address) -> int:
    """Show the member until this process ends, or closes the returned file. Raises OSError."""
    import ray

    notice = LocalEndpoint(
        cluster=member.cluster,
        uuid=member.uuid,
        id=member.id,
        secret=member.secret,
        settings=member.settings,
        address=address,
        head=str(ray.get_runtime_context().gcs_address),
    )
    return system.post(msgspec.json.encode(notice))


def local_endpoints() -> list[LocalEndpoint]:
    """The notices of this user's processes on this host."""
    found = []
    for content in system.posted():
        with contextlib.suppress(msgspec.MsgspecError):  # not yet written, or another release's
            found.append(msgspec.json.decode(content, type=LocalEndpoint))
    return found
