"""The data of the model of leases and claims."""

from collections import defaultdict
from dataclasses import dataclass, field

from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.coordination import Claim, Item, Take
from raycons.runtime.state_machines.kv.queues.attempts import LOST, OVERDUE
from raycons.runtime.state_machines.kv.queues.messages import TakeShared
from raycons.selftest.simulation.coordination.queue_state import ModelQueue


@dataclass
class ModelLease:
    """A lease that has not ended."""

    ttl_us: int
    active_us: int
    owner: bytes
    renewals: int = 0


@dataclass
class ModelClaim:
    """A claim that has not ended."""

    id: ClaimId
    wanted: Claim | Take
    since_us: int
    token: int = 0
    item: Item | None = None
    is_in_list: bool = False  # its item was taken together with others

    def is_excused(self, error: str) -> bool:
        """Whether the return of its item with this error counts as no attempt."""
        if not isinstance(self.wanted, TakeShared) or self.item is None or self.item.is_suspect:
            return False
        if self.is_in_list:
            return error in (LOST, OVERDUE)
        return error == LOST and self.wanted.is_concurrent

    @property
    def units(self) -> int:
        """How many units it takes of its name."""
        return 1 if isinstance(self.wanted, Take) else self.wanted.units

    @property
    def capacity(self) -> int:
        """How many units its name has; 0 for a queue, which has items instead."""
        return 0 if isinstance(self.wanted, Take) else self.wanted.capacity


@dataclass
class CoordinationState:
    """The model's data besides keys and values."""

    leases: dict[int, ModelLease] = field(default_factory=dict)
    names: dict[bytes, list[ModelClaim]] = field(default_factory=dict)  # in queue order
    claims: dict[ClaimId, ModelClaim] = field(default_factory=dict)
    released: set[ClaimId] = field(default_factory=set)
    lapsed: dict[int, ModelClaim] = field(default_factory=dict)  # by token
    lines: dict[bytes, ModelQueue] = field(default_factory=lambda: defaultdict(ModelQueue))
    attachments: dict[bytes, int] = field(default_factory=dict)  # the lease of each key
