"""The operations that make and end claims (`claims`) under leases (`leases`)."""

from dataclasses import dataclass
from itertools import islice
from typing import cast

from msgspec.structs import replace

from raycons.runtime.state_machines.kv.claim_records import Sharing, StoredClaim
from raycons.runtime.state_machines.kv.claims import ClaimId, ClaimTable
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import (
    CancelTake,
    Claim,
    ClaimRow,
    ClaimsListed,
    ClaimState,
    GetClaimState,
    Item,
    ItemV2,
    ItemV4,
    ListClaims,
    Release,
    Revoked,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import ResumeClaim, TakeAnother
from raycons.runtime.state_machines.kv.leases import MAX_EXPIRED, LeaseTable, lease_ended_failure
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.queues.attempts import spares_batch
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_DELAYS,
    MAX_ERROR_LENGTH,
    MAX_ITEMS,
    MAX_US,
    ClaimedMany,
    Disposition,
    ExtendClaims,
    FinishItems,
    ItemsFinished,
    Postpone,
    RejectItems,
    TakeMany,
    TakeShared,
)
from raycons.runtime.state_machines.kv.queues.producers import too_many_failure
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    invalid_failure,
    validate_name,
)

AnyClaim = Claim | Take | TakeAnother | ResumeClaim

_LAST_NUMBER = 2**63  # of a `TakeMany`, so that the numbers after it can be stored


@dataclass(eq=False)
class ClaimOperations:
    """Makes and ends the claims of a group."""

    _versions: MvccStore
    _leases: LeaseTable
    _claims: ClaimTable
    _queues: QueueTable
    _settings: KeyValueSettings

    # --- making -----------------------------------------------------------------------------------

    def claim(self, asked: Claim | Take, position: int, time_us: int) -> ClaimState | Failed:
        """Make a claim; returns its state, also if it exists already."""
        present = self._existing_reply(asked)
        if present is not None:
            return present
        refused = self._validate(asked)
        if refused is not None:
            return refused
        if self._is_released(asked):
            return ClaimState(0, False)
        if self._claims.abandoned and not self._is_free(asked, time_us):
            self._leases.end_with_lease(self._claims.abandoned_on(asked.name, MAX_EXPIRED), time_us)
        if not asked.waits and not self._is_free(asked, time_us):
            return ClaimState(0, False)
        if isinstance(asked, Take):
            held = StoredClaim(asked.name, 1, 0, asked.at_most_us, position)
            held.most_deliveries = asked.most_deliveries
            held.delays_us = asked.delays_us if isinstance(asked, TakeMany) else ()
            if isinstance(asked, TakeShared) and asked.is_concurrent:
                held.sharing = Sharing.PROCESS
        else:
            held = StoredClaim(asked.name, asked.units, asked.capacity, asked.at_most_us, position)
        return self._create(asked, held, time_us)

    def _is_free(self, asked: Claim | Take, time_us: int) -> bool:
        if isinstance(asked, Take):
            self._claims.grant_new_items(asked.name, time_us)  # expired ones may have been first
            if self._claims.is_fourth and self._claims.is_awaited(asked.name):
                return False
            return self._queues.first_free(asked.name, time_us) is not None
        return self._claims.is_available(asked.name, asked.units)

    def take_another(self, asked: TakeAnother, position: int, time_us: int) -> ClaimState | Failed:
        """Claim another item beside the one that the same program has taken just before."""
        present = self._existing_reply(asked)
        if present is not None:
            return present
        first, name = self._claims.get((asked.lease, asked.beside)), asked.name
        if first is None or not first.item or first.name != name or self._is_released(asked):
            return ClaimState(0, False)
        free = self._queues.first_free(name, time_us)
        if (
            free is None
            or free[1].has_returned
            or self._queues.claimed_item(name, first.item).has_returned
        ):
            return ClaimState(0, False)
        self._claims.set_max_deliveries((asked.lease, asked.beside), 0)
        return self._create(asked, StoredClaim(name, 1, 0, asked.at_most_us, position), time_us)

    def take_many(self, asked: TakeMany, position: int, time_us: int) -> ClaimState | Failed:
        """Claim several items; a repeated request gets those that it has taken before."""
        refused = _validate_take_many(asked)
        if refused is not None:
            return refused
        id = asked.lease, asked.number
        is_new = self._claims.get(id) is None
        first = self.claim(asked, position, time_us)
        if asked.most == 1 or isinstance(first, Failed) or first.item is None:
            return first
        if not is_new:
            beside = self._additional_items(asked, first.token)
        elif self._queues.claimed_item(asked.name, first.item.item_id).has_returned:
            return first
        else:
            beside = self._take_fresh(asked, first.item, time_us)
        if self._versions.command_format < 5:
            beside = [*map(self._in_format, beside)]
        return ClaimedMany(first.token, False, first.item, tuple(beside)) if beside else first

    def _take_fresh(self, asked: TakeMany, first: Item, time_us: int) -> list[Item]:
        lease, start = asked.lease, asked.number + 1
        most = self._leases.unused_numbers(lease, start, asked.most - 1)
        room_bytes = self._settings.max_range_bytes - len(first.value)
        taken = self._queues.take_fresh(asked.name, most, room_bytes, time_us)
        if taken:
            if spares_batch(asked.most_deliveries, self._versions.command_format):
                self._claims.set_max_deliveries((lease, asked.number), 0)
            if isinstance(asked, TakeShared):
                self._claims.share_call((lease, asked.number))
            self._leases.note_claims(lease, range(start, start + len(taken)))
            tokens = range(self._versions.revision + 1, self._versions.revision + 1 + len(taken))
            self._versions.revision = tokens[-1]
            self._claims.grant_additional(
                (lease, asked.number), [at for at, _ in taken], tokens, time_us
            )
        return [Item(at, 0, item.value, item.tick_us, item.keep_us > 0) for at, item in taken]

    def _additional_items(self, asked: TakeMany, token: int) -> list[Item]:
        items = []
        for step in range(1, asked.most):
            held = self._claims.get((asked.lease, asked.number + step))
            if held is None or held.token != token + step or not held.item:
                break
            items.append(self._item(held))
        return items

    def resume(self, asked: ResumeClaim, position: int, time_us: int) -> ClaimState | Failed:
        """Grant again what ended with another lease; the answer is that to `claim`."""
        present = self._existing_reply(asked)
        if present is not None:
            return present
        if self._is_released(asked):
            return ClaimState(0, False)
        if asked.former == asked.lease and self._claims.is_fourth:
            return invalid_failure("a claim is resumed under another lease than its former one")
        self._leases.end_for_resume(asked.former, asked.token, time_us)
        held = self._claims.resume((asked.lease, asked.number), asked.token, position, time_us)
        if held is None:
            return ClaimState(0, False)
        self._leases.note_claims(asked.lease, (asked.number,))
        return self._state_reply(held)

    def _existing_reply(self, asked: AnyClaim) -> ClaimState | Failed | None:
        """The answer if the lease has ended, or if the claim exists; None: it has to be made."""
        if asked.lease not in self._leases:
            return lease_ended_failure(asked.lease)
        held = self._claims.get((asked.lease, asked.number))
        return None if held is None else self._state_reply(held)

    def _is_released(self, asked: AnyClaim) -> bool:
        return asked.number in self._leases[asked.lease].released

    def _create(
        self, asked: Claim | Take | TakeAnother, held: StoredClaim, time_us: int
    ) -> ClaimState:
        self._leases.note_claims(asked.lease, (asked.number,))
        self._claims.enqueue((asked.lease, asked.number), held, time_us)
        return self._state_reply(held)

    def _validate(self, asked: Claim | Take) -> Failed | None:
        refused = validate_name(self._settings, asked.name)
        if refused is not None:
            return refused
        if asked.number < 1:
            return invalid_failure(f"claims are numbered from 1, not {asked.number}")
        if isinstance(asked, Claim) and not 0 < asked.units <= asked.capacity:
            return invalid_failure(f"{asked.units} units of {asked.capacity} cannot be claimed")
        if asked.at_most_us < 0:
            return invalid_failure("a claim cannot be held for less than no time")
        capacity = self._claims.capacity(asked.name)
        wanted = asked.capacity if isinstance(asked, Claim) else 0
        if capacity not in (None, wanted):
            message = (
                f"{asked.name[:64]!r} has a capacity of {capacity}, not {wanted}, as long "
                "as anybody holds it or waits for it"
            )
            return Failed(FailureCode.CAPACITY, capacity or 0, message)
        return None

    def extend(self, asked: ExtendClaims, time_us: int) -> Revoked | Failed:
        """Give claims more time; those that have ended, or have no limit, stay as they are."""
        if len(asked.claims) > MAX_ITEMS:
            return too_many_failure()
        if not 0 <= asked.left_us <= MAX_US:
            return invalid_failure(f"a claim is extended by 0 to {MAX_US} microseconds")
        changes = [self._claims.extend(id, time_us + asked.left_us) for id in asked.claims]
        return Revoked(self._versions.revision, any(changes))

    # --- ending -----------------------------------------------------------------------------------

    def release(self, asked: Release, time_us: int) -> Revoked:
        """End a claim; a late copy of its command does not make it again."""
        id = (asked.lease, asked.number)
        found = asked.lease in self._leases and self._claims.get(id) is not None
        if found:
            if isinstance(asked, CancelTake):
                self._claims.decline(id)
            self._end([id], time_us, {} if asked.done else None)
        if asked.late:
            self._leases.note_released(asked.lease, (asked.number,), asked.settled)
        return Revoked(self._versions.revision, found)

    def finish(self, asked: FinishItems, time_us: int) -> ItemsFinished:
        """As `release`, for several claims, if `validate_finish` has no objection."""
        lease, get = asked.lease, self._claims.get
        ids = [(lease, number) for number in asked.numbers]
        found = [id for id in ids if get(id) is not None] if lease in self._leases else []
        if asked.ending is Disposition.DECLINED:
            after_us = asked.after_us if isinstance(asked, Postpone) else 0
            # `RetryAfter(0)` names itself, because it has no delay that would show it.
            error = f"RetryAfter: {after_us / 1e6}" if after_us else asked.error
            for id in found:
                if error and (held := get(id)) and held.item:
                    self._queues.retries.add(held.name, error, time_us)
                self._claims.decline(id, after_us and time_us + after_us)
        if isinstance(asked, RejectItems):
            for id in found:
                self._claims.set_max_deliveries(id, 1)
        results = dict(zip(ids, asked.results, strict=False))
        done = asked.ending is Disposition.DONE
        self._end(found, time_us, results if done else None, asked.error[:MAX_ERROR_LENGTH])
        self._leases.note_released(lease, asked.late, asked.settled)
        missing = {*ids}.difference(found) if len(found) < len(ids) else ()
        return ItemsFinished(tuple(sorted(number for _, number in missing)))

    def validate_finish(self, asked: FinishItems) -> Failed | None:
        """The reason why the operation is invalid, or None."""
        if max(len(asked.numbers), len(asked.late)) > MAX_ITEMS:
            return too_many_failure()
        if len({*asked.numbers}) < len(asked.numbers):
            return invalid_failure("an item is finished twice")
        if asked.results and len(asked.results) != len(asked.numbers):
            return invalid_failure("either each item has a result, or none")
        if isinstance(asked, Postpone) and not 0 <= asked.after_us <= MAX_US:
            return invalid_failure(f"an item is postponed by 0 to {MAX_US} microseconds")
        most_bytes = self._settings.max_value_bytes
        if any(len(result or b"") > most_bytes for result in asked.results):
            return invalid_failure(f"the result of an item has more than {most_bytes} bytes")
        return None

    def _end(
        self,
        ids: list[ClaimId],
        time_us: int,
        results: dict[ClaimId, bytes | None] | None,
        error: str = "",
    ) -> None:
        self._leases.forget_claims(ids)
        self._claims.end(ids, time_us, results=results, error=error)

    # --- the state of claims ----------------------------------------------------------------------

    def claim_state(self, asked: GetClaimState) -> ClaimState | Failed:
        if asked.lease not in self._leases:
            return lease_ended_failure(asked.lease)
        held = self._claims.get((asked.lease, asked.number))
        return ClaimState(0, False) if held is None else self._state_of(held)

    def list_claims(self, asked: ListClaims) -> ClaimsListed:
        living = (
            (held, self._leases[lease].owner)
            for (lease, _), held in self._claims.with_prefix(asked.prefix)
            if lease in self._leases
        )
        rows = (
            ClaimRow(held.name, held.units, held.capacity, held.token, held.since_us, owner)
            for held, owner in islice(living, asked.limit or None)
        )
        return ClaimsListed(self._leases.time_us, tuple(rows))

    def validate_held(self, ids: tuple[ClaimId, ...]) -> Failed | None:
        """The reason to refuse a write that depends on these claims, or None."""
        for id in ids:
            held = self._claims.get(id)
            if held is None or not held.token or id[0] not in self._leases:
                message = "the claim is not held any more; nothing was written"
                return Failed(FailureCode.NOT_HELD, id[1], message)
        return None

    def _state_reply(self, held: StoredClaim) -> ClaimState:
        """The state of a claim, in the format of the command. Sessions store these bytes."""
        claimed = self._state_of(held)
        if claimed.item is None or self._versions.command_format >= 5:
            return claimed
        return replace(claimed, item=self._in_format(claimed.item))

    def _in_format(self, item: Item) -> Item:
        """An item without the fields that the command's format, 4 or earlier, does not have."""
        plain = item.item_id, item.deliveries, item.value
        if self._claims.is_fourth:
            return cast(Item, ItemV4(*plain, item.tick_us))
        return cast(Item, ItemV2(*plain))

    def _state_of(self, held: StoredClaim) -> ClaimState:
        return ClaimState(held.token, not held.token, self._item(held) if held.item else None)

    def _item(self, held: StoredClaim) -> Item:
        item = self._queues.claimed_item(held.name, held.item)
        flags = item.keep_us > 0, item.is_suspect
        return Item(held.item, item.deliveries, item.value, item.tick_us, *flags)


def _validate_take_many(asked: TakeMany) -> Failed | None:
    if not 0 < asked.most <= MAX_ITEMS or asked.number > _LAST_NUMBER:
        return invalid_failure(
            f"1 to {MAX_ITEMS} items are taken at once, under numbers of 63 bits"
        )
    delays_us = asked.delays_us
    if delays_us and (len(delays_us) > MAX_DELAYS or min(delays_us) < 0 or max(delays_us) > MAX_US):
        return invalid_failure(
            f"there are {MAX_DELAYS} delays at most, of 0 to {MAX_US} microseconds"
        )
    return None
