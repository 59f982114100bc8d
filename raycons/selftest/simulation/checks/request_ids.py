"""No process of a member reuses the id of a request that an earlier one has sent.

An answer can outlive the process that asked, for example while it waits for a disk. The next
process would take it for the answer to its own request. That rarely happens, so this checks the
cause. Ballots and terms have their own invariants, and a client's ids end with its connection.
"""

from raycons.consensus.messages import ReadIndex, SnapshotChunk
from raycons.consensus.paxos.caspaxos.messages import Forbid, Inherit, Listing, Outgrow, Query
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.protocol import ChangeMembership, Submit

# For each request between members, the field that its answer echoes.
ID_FIELDS: dict[type, str] = {
    ReadIndex: "context",
    SnapshotChunk: "snapshot",
    Submit: "request",
    ChangeMembership: "request",
    Query: "number",
    Outgrow: "number",
    Forbid: "number",
    Listing: "number",
    Inherit: "number",
}


class RequestIdChecker:
    """Checks the requests of all processes of one member."""

    def __init__(self, member: ReplicaId) -> None:
        self._member = member
        self._first_users: dict[tuple[str, int], int] = {}  # incarnations, by field and id

    def on_sent(self, incarnation: int, message: object) -> None:
        """This incarnation of the member sends a message, which need not be a request."""
        field = ID_FIELDS.get(type(message))
        if field is None:
            return
        id = getattr(message, field)
        first = self._first_users.setdefault((field, id), incarnation)
        if first != incarnation:
            raise Violation(
                "request-id-once",
                f"member {self._member} sends {type(message).__name__} with {field} {id} in "
                f"incarnation {incarnation}, but incarnation {first} has used that id",
            )
