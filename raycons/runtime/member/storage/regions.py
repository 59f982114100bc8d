"""The keys of the states of groups in a member's store.

A stored key consists of the group (4 bytes), the generation (4 bytes) and the state machine's key.
Each table has its own space of the store. Every installed snapshot has a new generation. So a new
state is built next to the old one, and replaces it atomically when the header names its generation.
"""

from typing import Final

from raycons.runtime.store.contract import Batch, DeletionHint, Space, Store, prefix_end

SPACES: Final = (Space.CURRENT, Space.HISTORY)  # indexed by table
PREFIX_BYTES: Final = 8


def state_prefix(group: int, generation: int) -> bytes:
    r"""The prefix of all stored keys of one generation of a group's state.

    >>> state_prefix(1, 2)
    b'\x00\x00\x00\x01\x00\x00\x00\x02'
    """
    return group.to_bytes(4, "big") + generation.to_bytes(4, "big")


def delete_other_generations(store: Store, group: int, keep_generation: int) -> bool:
    """Delete all generations of the group's state except one, without a sync; False: none existed.

    This removes old states after the installation of a snapshot, and partial ones after a crash.
    """
    kept = state_prefix(group, keep_generation)
    first, last = state_prefix(group, 0), prefix_end(group.to_bytes(4, "big"))
    batch = Batch()
    for space in SPACES:
        for start, end in ((first, kept), (prefix_end(kept), last)):
            if next(store.scan(space, start, end), None) is not None:
                batch.delete_range(space, start, end)
                batch.freed += (DeletionHint(space, start, end, store.size_bytes()),)  # at most
    if not len(batch):
        return False
    store.write(batch)
    return True
