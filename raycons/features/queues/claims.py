"""The claims on items, and the operations that make and end them; without clock, tasks or I/O."""

from collections.abc import Container, Hashable, Sequence
from typing import Any, NamedTuple, Self

from msgspec.structs import replace

from raycons.runtime.client.claims.claim_handle import ClaimHandle, ClaimRelease
from raycons.runtime.state_machines.kv.claim_records import Sharing
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.coordination import (
    CancelTake,
    ClaimState,
    Item,
    Release,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import TakeAnother
from raycons.runtime.state_machines.kv.formats import Coordination
from raycons.runtime.state_machines.kv.queues.messages import (
    ClaimedMany,
    Disposition,
    FinishItems,
    ItemsFinished,
    Postpone,
    RejectItems,
    TakeMany,
    TakeShared,
)


class ItemDisposition(NamedTuple):
    """What becomes of an item when its claim is released."""

    ending: Disposition
    error: str = ""
    is_final: bool = False  # another attempt would fail, too
    after_us: int = 0  # until a declined item is free again


DONE, FAILED, DECLINED = (
    ItemDisposition(Disposition.DONE),
    ItemDisposition(Disposition.FAILED),
    ItemDisposition(Disposition.DECLINED),
)


class ItemClaim(ClaimHandle):
    """A claim on the next item of a queue, from the request to the release.

    Its `end` is DECLINED until a program has seen the item. After an outage, the cluster gets the
    requests of all programs that have stopped waiting, and grants the same item to one after the
    other. If these counted as attempts, the item would fail.
    """

    __slots__ = ("_offer", "end", "item", "result")

    item: Item  # once it is granted

    def __init__(self, request: Take | TakeAnother, waits: bool, at_most_s: float) -> None:
        super().__init__(request, waits, at_most_s)
        self.end = DECLINED
        self.result: bytes | None = None  # of an item that is done
        self._offer: ClaimedMany | None = None  # an answer with more items, until it is relied on

    @classmethod
    def of(
        cls,
        label: bytes,
        *,
        most: int = 1,
        waits: bool = True,
        at_most_s: float = 0.0,
        attempts: int = 0,
        delays_us: tuple[int, ...] = (),
        sharing: Sharing = Sharing.NOTHING,
    ) -> Self:
        """A claim on the next item, and on up to `most` - 1 beside it; see `TakeMany`.

        `sharing` is PROCESS if the program makes several calls at a time, and CALL if it makes one
        call with all these items; see `TakeShared`.
        """
        take = 0, 0, label, waits, round(at_most_s * 1e6), attempts
        if sharing:
            request: Take = TakeShared(*take, most, delays_us, sharing is Sharing.PROCESS)
        else:
            request = TakeMany(*take, most, delays_us) if most > 1 or delays_us else Take(*take)
        claim = cls(request, waits, at_most_s)
        claim.count = most
        return claim

    def note_reply(self, answer: ClaimState) -> None:
        if isinstance(answer, ClaimedMany):
            self._offer = answer

    def accept(self, answer: ClaimState) -> Sequence[ItemClaim]:
        assert answer.item is not None
        self.item = answer.item
        offer, self._offer = self._offer, None
        if offer is None or offer.token != answer.token:
            return ()  # the first has exceeded its time limit since, and so have the others
        assert isinstance(self.request, Take)
        others = [ItemClaim(self.request, False, self.at_most_s) for _ in offer.beside]
        for other, item in zip(others, offer.beside, strict=True):
            other.item = item
        return others

    def release_group(self) -> Hashable:
        return self.end

    def release_of(self, holders: Sequence[Any]) -> ItemRelease:
        numbers, results = [each.number for each in holders], [each.result for each in holders]
        has_any = self.end is DONE and results.count(None) < len(results)
        return ItemRelease(tuple(numbers), self.end, tuple(results) if has_any else ())

    def cancellation(self) -> ItemRelease:
        numbers = tuple(range(self.number, self.number + self.count))
        is_declined = self.end.ending is Disposition.DECLINED
        return ItemRelease(numbers, DECLINED if is_declined else FAILED)


class AdditionalClaim(ItemClaim):
    """A claim on another item beside `first`, as old logs have it; the simulator makes these."""

    __slots__ = ("_first",)

    def __init__(self, label: bytes, first: ItemClaim) -> None:
        at_most_s = first.at_most_s
        super().__init__(TakeAnother(0, 0, label, 0, round(at_most_s * 1e6)), False, at_most_s)
        self._first = first

    def operation(self, claim: ClaimId) -> Coordination:
        operation, (lease, number) = super().operation(claim), self._first.claim
        is_beside = isinstance(operation, TakeAnother) and lease == claim[0]
        return replace(operation, beside=number) if is_beside else operation


class ItemRelease(ClaimRelease, frozen=True):
    """The end of claims on items; see `FinishItems`."""

    end: ItemDisposition = FAILED
    results: tuple[bytes | None, ...] = ()

    def operation(self, lease: int, settled: int, late: tuple[int, ...]) -> Coordination:
        numbers, (ending, error, is_final, after_us) = self.numbers, self.end
        fields = lease, numbers, ending, self.results, error, settled, late
        if after_us:
            return Postpone(*fields, after_us)
        if self._needs_finish:
            return (RejectItems if is_final else FinishItems)(*fields)
        kind = CancelTake if ending is Disposition.DECLINED else Release
        return kind(lease, numbers[0], settled, bool(late), ending is Disposition.DONE)

    def missing(self, result: Any) -> Container[int]:
        return {*result.missing} if isinstance(result, ItemsFinished) else super().missing(result)

    @property
    def _needs_finish(self) -> bool:
        return bool(len(self.numbers) > 1 or self.results or self.end.error or self.end.is_final)
