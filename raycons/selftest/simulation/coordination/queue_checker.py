"""Checks the promises of a queue without a model: from the commands, and the items after each.

one-item-per-key      no two items of a queue have the same key, unless the first was discarded or
                      has expired
not-before-its-time   an item that was put with a delay is neither free nor taken before its end
queue-order           no item is taken while one with a higher priority, or an older one with the
                      same, is free
tick-once             no two items ever have the same tick of a schedule
"""

from collections.abc import Callable, Hashable, Iterator
from typing import Any

import msgspec

from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import Operation
from raycons.runtime.state_machines.kv.coordination import CancelTake, RetryOrDiscardAll
from raycons.runtime.state_machines.kv.format3 import ResumeClaim
from raycons.runtime.state_machines.kv.formats import AnyOperations
from raycons.runtime.state_machines.kv.queues.messages import (
    Disposition,
    Enqueue,
    FinishItems,
    ItemRow,
    ItemsListed,
    ItemState,
    ListItems,
    QueueTransaction,
    RetryOrDiscard,
)
from raycons.selftest.simulation.checks.oracle import decode_operations
from raycons.selftest.simulation.coordination.model import decode_replies


class QueueChecker:
    """Follows one queue, whose values are unique, except those of its only schedule."""

    def __init__(self, name: bytes) -> None:
        self._name = name
        self._last = 0  # the index of the last command
        self._items: dict[int, ItemRow] = {}  # after it, by place
        self._priorities: dict[bytes, int] = {}  # by value
        self._due_us: dict[bytes, int] = {}
        self._expires_us: dict[bytes, int] = {}
        self._firsts: dict[Hashable, int] = {}  # the place of the item with each key, and tick

    def on_applied(self, command: Command, query: Callable[[bytes], bytes]) -> None:
        """Check a replica that has just applied a command, if it is the first; raises Violation."""
        if command.index <= self._last:
            return
        self._last = command.index
        operations = [*_flatten_operations(decode_operations(command.data))]
        if all(isinstance(operation, Operation) for operation in operations):
            return
        for put in operations:
            for value in put.values if isinstance(put, Enqueue) else ():
                self._priorities[value] = put.terms.priority
                self._due_us[value] = command.time_us + put.terms.after_us
                if put.terms.expires_us:
                    self._expires_us[value] = command.time_us + put.terms.expires_us
        before, self._items = self._items, self._list_items(query)
        discards = any(
            isinstance(each, RetryOrDiscardAll | RetryOrDiscard) and not each.retry
            for each in operations
        )
        for item in (before[item_id] for item_id in before.keys() - self._items.keys()):
            if discards or 0 < self._expires_us.get(item.value, 0) <= command.time_us:
                self._firsts.pop(item.key, None)
        for item in self._items.values():
            self._check_once("one-item-per-key", item.key, item)
            self._check_once("tick-once", item.tick_us, item)
            due_us = self._due_us.get(item.value, 0)
            if item.stage is not ItemState.DELAYED and command.time_us < due_us:
                raise Violation("not-before-its-time", f"{item} at {command.time_us}, not {due_us}")
        if not any(map(_bypasses_order, operations)):
            self._check_order(before)

    def _check_once(self, invariant: str, name: bytes | int, item: ItemRow) -> None:
        if name and (first := self._firsts.setdefault(name, item.item_id)) != item.item_id:
            raise Violation(invariant, f"{name!r} has put the items {first} and {item.item_id}")

    def _check_order(self, before: dict[int, ItemRow]) -> None:
        def rank(item: ItemRow) -> tuple[int, int]:
            return -self._priorities.get(item.value, 0), item.item_id

        items = self._items.values()
        stayed = [
            each
            for each in items
            if each.stage is ItemState.FREE and before.get(each.item_id) == each
        ]
        first = min(stayed, key=rank, default=None)
        for item in items:
            was_taken = item.item_id in before and before[item.item_id].stage is ItemState.TAKEN
            if (
                item.stage is ItemState.TAKEN
                and not was_taken
                and first
                and rank(first) < rank(item)
            ):
                raise Violation("queue-order", f"{item} was taken, though {first} is free")

    def _list_items(self, query: Callable[[bytes], bytes]) -> dict[int, ItemRow]:
        items: dict[int, ItemRow] = {}
        while True:
            question = ListItems(self._name, max(items, default=0))
            (part,) = decode_replies(query(msgspec.msgpack.encode((question,))))
            assert isinstance(part, ItemsListed)
            if not part.items:
                return items
            items |= {item.item_id: item for item in part.items}


def _flatten_operations(operations: AnyOperations) -> Iterator[Any]:
    for operation in operations:
        yield operation
        if isinstance(operation, QueueTransaction):
            yield from operation.then


def _bypasses_order(operation: Any) -> bool:
    """Whether it takes a particular item, or frees one that then looks as if it had been free."""
    is_decline = isinstance(operation, FinishItems) and operation.ending is Disposition.DECLINED
    return is_decline or isinstance(
        operation, ResumeClaim | CancelTake | RetryOrDiscardAll | RetryOrDiscard
    )
