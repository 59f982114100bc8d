"""Key-value handles that report each operation to a recorder.

They only have the methods that a history can represent. Use the wrapped handle itself for
everything else, such as reads of several keys. `get` does not record reads of old revisions, nor
those with `level="stale"`, and session reads only if the recorder is for them. Writes that bypass
the recorder make its history invalid.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raycons.verify.recorder import Call, Recorder

METHODS = ("put", "get", "delete", "append", "compare_and_swap", "cas")


def is_async(kv: Any) -> bool:
    """Whether the handle's methods must be awaited."""
    methods = (getattr(kv, name, None) for name in METHODS)
    return any(inspect.iscoroutinefunction(method) for method in methods)


def _is_unrecorded(options: dict[str, Any], recorder: Recorder) -> bool:
    """Whether a read is of an old revision, or may be older than the recorder allows."""
    level = options.get("level") or "linearizable"
    if options.get("revision") or level not in ("linearizable", "session"):
        return True
    in_session = level == "session" or options.get("max_lag") is not None
    return in_session and not recorder.sessions


def _output(call: Call, answer: Any) -> Any:
    """An answer in its form in a history. A delete returns a count, or whether it removed a key."""
    if call.op == "cas" or (call.op == "delete" and isinstance(answer, int)):
        return bool(answer)
    return answer if call.op == "get" else None


def _check_not_awaitable(call: Call, answer: object) -> None:
    """Refuse an answer that must still be awaited: the operation would be recorded as complete."""
    if inspect.isawaitable(answer):
        if inspect.iscoroutine(answer):
            answer.close()
        raise TypeError(
            f"{call.op} returned a {type(answer).__name__}, but is not an `async def`, so the "
            "recorder cannot see when it finishes; wrap an object whose methods are `async def` "
            "and await the response themselves"
        )


class RecordedKv:
    """A handle of blocking methods; see `Recorder.wrap`."""

    def __init__(self, kv: Any, recorder: Recorder) -> None:
        self._kv = kv
        self._recorder = recorder

    def put(self, key: str | bytes, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `put`."""
        call = self._recorder.begin("put", key, value)
        return self._record(call, lambda: self._kv.put(key, value, **options))

    def append(self, key: str | bytes, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `append`."""
        call = self._recorder.begin("append", key, value)
        return self._record(call, lambda: self._kv.append(key, value, **options))

    def delete(self, key: str | bytes, **options: Any) -> Any:
        """Record the wrapped handle's `delete`."""
        call = self._recorder.begin("delete", key)
        return self._record(call, lambda: self._kv.delete(key, **options))

    def compare_and_swap(self, key: str | bytes, *, expect: Any, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `compare_and_swap`."""
        call = self._recorder.begin("cas", key, value, expect)
        swap = self._kv.compare_and_swap
        return self._record(call, lambda: swap(key, expect=expect, value=value, **options))

    def cas(self, key: str | bytes, old: Any, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `cas`."""
        call = self._recorder.begin("cas", key, value, old)
        return self._record(call, lambda: self._kv.cas(key, old, value, **options))

    def get(self, key: str | bytes, *, default: Any = None, **options: Any) -> Any:
        """Record the wrapped handle's `get`, unless the read may be stale.

        Returns `default` for an absent key.
        """
        if _is_unrecorded(options, self._recorder):
            answer = self._kv.get(key, **options)
        else:
            call = self._recorder.begin("get", key)
            answer = self._record(call, lambda: self._kv.get(key, **options))
        return default if answer is None else answer

    def _record(self, call: Call, ask: Callable[[], Any]) -> Any:
        try:
            answer = ask()
            _check_not_awaitable(call, answer)
            self._recorder.done(call, _output(call, answer))
        except BaseException as error:
            self._recorder.failed(call, error)
            raise
        return answer


class AsyncRecordedKv:
    """A handle of `async def` methods; see `Recorder.wrap`."""

    def __init__(self, kv: Any, recorder: Recorder) -> None:
        self._kv = kv
        self._recorder = recorder

    async def put(self, key: str | bytes, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `put`."""
        call = self._recorder.begin("put", key, value)
        return await self._record(call, lambda: self._kv.put(key, value, **options))

    async def append(self, key: str | bytes, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `append`."""
        call = self._recorder.begin("append", key, value)
        return await self._record(call, lambda: self._kv.append(key, value, **options))

    async def delete(self, key: str | bytes, **options: Any) -> Any:
        """Record the wrapped handle's `delete`."""
        call = self._recorder.begin("delete", key)
        return await self._record(call, lambda: self._kv.delete(key, **options))

    async def compare_and_swap(
        self, key: str | bytes, *, expect: Any, value: Any, **options: Any
    ) -> Any:
        """Record the wrapped handle's `compare_and_swap`."""
        call = self._recorder.begin("cas", key, value, expect)
        swap = self._kv.compare_and_swap
        return await self._record(call, lambda: swap(key, expect=expect, value=value, **options))

    async def cas(self, key: str | bytes, old: Any, value: Any, **options: Any) -> Any:
        """Record the wrapped handle's `cas`."""
        call = self._recorder.begin("cas", key, value, old)
        return await self._record(call, lambda: self._kv.cas(key, old, value, **options))

    async def get(self, key: str | bytes, *, default: Any = None, **options: Any) -> Any:
        """Record the wrapped handle's `get`, unless the read may be stale.

        Returns `default` for an absent key.
        """
        if _is_unrecorded(options, self._recorder):
            answer = await self._kv.get(key, **options)
        else:
            call = self._recorder.begin("get", key)
            answer = await self._record(call, lambda: self._kv.get(key, **options))
        return default if answer is None else answer

    async def _record(self, call: Call, ask: Callable[[], Awaitable[Any]]) -> Any:
        try:
            answer = await ask()
            self._recorder.done(call, _output(call, answer))
        except BaseException as error:
            self._recorder.failed(call, error)
            raise
        return answer
