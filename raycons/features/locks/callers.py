"""Which of a lock object's claims a thread or task means, if several share the object.

A caller means the claim that it has acquired, until that is released. This includes a claim that
was lost: its owner must not write with the claim of the next holder, or release that. A caller
without a claim means the newest one, so one thread can acquire a lock for another to release.

Callers are kept in a context variable. So a task acts for the one that created it, unless it has a
claim of its own, and a blocking call acts for its thread when it runs on the background loop.
"""

import asyncio
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar, copy_context
from functools import partial
from typing import Any, cast

from raycons.runtime.client.claims.claim_handle import ClaimHandle


class Caller:
    """A thread or task that acquires locks."""

    __slots__ = ("__weakref__", "_parent", "runner")

    def __init__(self, runner: asyncio.Task[Any] | threading.Thread, parent: Caller | None) -> None:
        self.runner = weakref.ref(runner)
        self._parent = None if parent is None else weakref.ref(parent)

    @property
    def has_ended(self) -> bool:
        runner = self.runner()
        if isinstance(runner, threading.Thread):
            return not runner.is_alive()
        return runner is None or runner.done()

    @property
    def heir(self) -> Caller | None:
        """The caller that it acted for, once it has ended, as the task of a `gather` does."""
        return self._parent() if self._parent is not None and self.has_ended else None


# The present caller, if it has acquired anything, followed by those that it acts for.
_callers: ContextVar[tuple[Caller, ...]] = ContextVar("raycons_lock_callers", default=())
# Whether this is `on_lost`, which runs beside the owner that it acts for.
_is_callback = ContextVar("raycons_lock_callback", default=False)


def present_caller() -> Caller:
    """The present task or thread, as the owner of a claim that it is about to make."""
    task = None if asyncio._get_running_loop() is None else asyncio.current_task()
    runner, callers = task or threading.current_thread(), _callers.get()
    if callers and callers[0].runner() is runner:
        return callers[0]
    outer = [each for each in callers if not each.has_ended]
    caller = Caller(runner, outer[0] if outer else None)
    _callers.set((caller, *outer))
    return caller


def acts_for(caller: Caller | None) -> bool:
    """Whether the present thread or task is this caller, or acts for it."""
    return caller in _callers.get()


def call_as(caller: Caller | None, function: Callable[[], object]) -> None:
    """Call a callback so that it, and the tasks that it creates, act for `caller`."""
    context = copy_context()
    context.run(_callers.set, () if caller is None else (caller,))
    context.run(_is_callback.set, True)
    context.run(function)


def as_present_caller(function: Callable[[], object]) -> Callable[[], None]:
    """The function, for another thread that is to act for the present caller."""
    return partial(call_as, next(iter(_callers.get()), None), function)


class ClaimsByCaller:
    """The claims of one lock object that are held, or were lost and not released since.

    Other threads read this while the loop changes it. So a claim is added to one collection before
    it is removed from the other.
    """

    def __init__(self) -> None:
        self.held: list[ClaimHandle] = []  # a semaphore can have several
        self._last_lost: ClaimHandle | None = None  # unless another was acquired since
        # An owner that ends without a release takes its claims with it. Made at the first loss.
        self._lost: weakref.WeakKeyDictionary[Caller, list[ClaimHandle]] | None = None

    def own(self) -> ClaimHandle | None:
        """The newest claim of the present caller; one that is held comes before a lost one."""
        for caller in _callers.get():
            for holder in self.held[::-1]:
                owner = holder.owner
                if owner is caller or (owner is not None and owner.heir is caller):
                    return holder
            for holder in self._lost.get(caller, [])[-1:] if self._lost else ():
                return holder
        return None

    def meant(self) -> ClaimHandle | None:
        """The claim that the present caller means."""
        held = self.held[-1:]
        return self.own() or (held[0] if held else self._last_lost)

    def is_own_lost(self) -> bool:
        return bool(self._lost) and (own := self.own()) is not None and own not in self.held

    def acquired(self, holder: ClaimHandle) -> None:
        """A new claim was granted. It replaces those that its thread or task has lost."""
        self._last_lost = None
        self.held.append(holder)
        if self._lost and holder.owner is not None:
            for reference in self._lost.keyrefs():
                if (caller := reference()) and caller.runner() is holder.owner.runner():
                    self._lost.pop(caller, None)

    def pass_to_heir(self, holder: ClaimHandle) -> None:
        """Give a claim that is ending to its owner's heir; it replaces those that the heir lost."""
        if holder.owner is not None and (heir := holder.owner.heir) is not None:
            holder.owner = heir
            if self._lost:
                self._lost.pop(heir, None)

    def lost(self, holder: ClaimHandle) -> None:
        if self._lost is None:
            self._lost = weakref.WeakKeyDictionary()
        if holder.owner is not None:
            self._lost.setdefault(holder.owner, []).append(holder)
        self._last_lost = holder
        self.held.remove(holder)
        holder.owner = None  # a value that refers to its key would never be dropped

    def resumed(self, holder: ClaimHandle) -> None:
        """A lost claim is held again."""
        holder.owner = self._owner_of_lost(holder)
        self.held.append(holder)
        self.drop_lost(holder)

    def drop_lost(self, holder: ClaimHandle) -> Caller | None:
        """Forget that a claim was lost, if it was; returns its owner."""
        if self._last_lost is holder:
            self._last_lost = None
        if not self._lost or (owner := self._owner_of_lost(holder)) is None:
            return None
        self._lost[owner] = [it for it in self._lost.get(owner, ()) if it is not holder]
        return owner

    def release_lost(self, holder: ClaimHandle) -> Caller | None:
        """`drop_lost`, except in `on_lost`: the owner may still be at work, unaware of the loss."""
        return self._owner_of_lost(holder) if _is_callback.get() else self.drop_lost(holder)

    def drop_held(self, holder: ClaimHandle) -> None:
        self.pass_to_heir(holder)
        with suppress(ValueError):
            self.held.remove(holder)

    def _owner_of_lost(self, holder: ClaimHandle) -> Caller | None:
        lost = self._lost or weakref.WeakKeyDictionary()
        callers = (reference() for reference in lost.keyrefs())
        return next((each for each in callers if each and holder in lost.get(each, ())), None)


class LostEvent[E: (asyncio.Event, threading.Event)]:
    """A lock's `lost`: its event `_lost`, unless the next acquisition hides the caller's loss."""

    def __get__(self, lock: Any, kind: type | None = None) -> E:
        if lock is None:
            return cast("E", self)
        claims: ClaimsByCaller | None = lock._claims
        shared: E = lock._lost
        if shared.is_set() or claims is None or not claims.is_own_lost():
            return shared
        own = type(shared)()
        own.set()
        return own

    def __set__(self, lock: Any, event: E) -> None:
        lock._lost = event
