"""Limiters, for asyncio and for blocking code: at most so many requests in any window of time.

    with cluster.limiter("llm", 100, per=1.0):      # among all processes of the Ray cluster
        ask_the_model()

The cluster lends permits to processes (`state_machines.kv.rate_limits`), and each takes them from
its pool (`rate_limits.loans`). A limiter itself has no state, so it can be made for each call, and
pickled.
"""

import math
from functools import lru_cache
from typing import Any, Self, overload

from raycons.arguments import MAX_INT64, check_int, check_number
from raycons.errors import BadArgument, NotApplied, Unsupported
from raycons.features.kv.builder import timeout_seconds
from raycons.features.rate_limits.loans import PermitPools, PermitRequest, RateLimitSpec
from raycons.features.rate_limits.permit_pool import PermitReceipt
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.names import check_length, decode_name, name_bytes
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_PERMITS,
    MAX_WINDOW_US,
    RateRule,
)

MAX_NAME_BYTES = 1024

_ONE = PermitRequest(1)


class _Limiter[C]:
    def __init__(self, cluster: C, terms: RateLimitSpec) -> None:
        self._cluster = cluster
        self._terms = terms
        self._burst = terms.rules[-1].limit

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._cluster, self._terms)

    @property
    def name(self) -> str:
        """The name of the rate limit."""
        return decode_name(self._terms.name)

    def _check_arguments(self, n: int, blocking: bool, timeout: float | None) -> PermitRequest:
        """The arguments of a call; raises BadArgument."""
        n = check_int("n", n, 0, MAX_INT64)
        if n > self._burst:
            raise BadArgument(
                f"{n} permits of {self.name!r} are never available at once, only {self._burst}; "
                "acquire fewer at a time, or set a higher limit or burst"
            )
        seconds = timeout_seconds(
            timeout, "the seconds to wait, 0 to try once, or None to wait for this call's turn"
        )
        return PermitRequest(n, blocking, seconds)

    def __exit__(self, *exception: object) -> None:
        """Nothing is released: a permit counts until its window has passed."""

    async def __aexit__(self, *exception: object) -> None:
        pass

    def __repr__(self) -> str:
        rule, *bursts = self._terms.rules
        burst = f", burst={self._burst}" if bursts else ""
        kind = type(self).__name__
        return f"{kind}({self.name!r}, {rule.limit}, per={rule.per_us / 1e6:g}{burst})"


class AsyncLimiter(_Limiter["AsyncLimiters"]):
    """A shared rate limit, returned by `cluster.limiter(name, limit, per=seconds)`.

    Entering its `async with` block takes one permit. It can be passed to tasks, actors and units,
    where `with` also works.
    """

    async def take(
        self, n: int = 1, *, blocking: bool = True, timeout: float | None = None
    ) -> bool:
        """Take `n` permits together, waiting if necessary. Callers are served in order.

        The permits count from the moment this returns, and cannot be refunded; see `reserve`.

        Returns False if the permits are unavailable and `blocking` is False, or after `timeout`
        seconds. The caller then holds no permits and loses its place in line. A timeout of 0 is the
        same as `blocking=False`. If the cluster is unresponsive, the call keeps waiting, except
        that a non-blocking call without a `timeout` raises Unavailable after 10 s. Raises
        BadArgument if `n` exceeds a limit or burst.
        """
        return await self._take(self._check_arguments(n, blocking, timeout))

    @overload
    async def reserve(self, n: int) -> AsyncReservation: ...
    @overload
    async def reserve(
        self, n: int, *, blocking: bool = True, timeout: float | None = None
    ) -> AsyncReservation | None: ...
    async def reserve(
        self, n: int, *, blocking: bool = True, timeout: float | None = None
    ) -> AsyncReservation | None:
        """Take an estimated `n` permits, and return a reservation that you can `correct` later.

        Behaves like `take`, but returns None instead of False.
        """
        request = self._check_arguments(n, blocking, timeout)
        request.receipt = receipt = PermitReceipt()
        if not await self._take(request):
            return None
        return AsyncReservation(self._cluster, self._terms, request.permits, receipt)

    async def _take(self, request: PermitRequest) -> bool:
        self._cluster.check_open()
        if not request.permits:
            return True
        return await self._cluster._pools().take_awaited(self._terms, request)

    async def __aenter__(self) -> Self:
        await self.take()
        return self

    def __enter__(self) -> Self:
        self._cluster._process_pools().take(self._terms, _ONE)
        return self


@inherit_docstrings(AsyncLimiter)
class Limiter(_Limiter["Limiters"]):
    """A shared rate limit, returned by `cluster.limiter(name, limit, per=seconds)`.

    Entering its `with` block takes one permit; coroutines use `async with`. Threads can share it,
    and it can be passed to tasks, actors and units.
    """

    def take(self, n: int = 1, *, blocking: bool = True, timeout: float | None = None) -> bool:
        return self._take(self._check_arguments(n, blocking, timeout))

    @overload
    def reserve(self, n: int) -> Reservation: ...
    @overload
    def reserve(
        self, n: int, *, blocking: bool = True, timeout: float | None = None
    ) -> Reservation | None: ...
    def reserve(
        self, n: int, *, blocking: bool = True, timeout: float | None = None
    ) -> Reservation | None:
        request = self._check_arguments(n, blocking, timeout)
        request.receipt = receipt = PermitReceipt()
        if not self._take(request):
            return None
        return Reservation(self._cluster, self._terms, request.permits, receipt)

    def _take(self, request: PermitRequest) -> bool:
        limits = self._cluster._process_pools()
        return not request.permits or limits.take(self._terms, request)

    def __enter__(self) -> Self:
        self._cluster._process_pools().take(self._terms, _ONE)
        return self

    async def __aenter__(self) -> Self:
        await self._cluster._process_pools().take_awaited(self._terms, _ONE)
        return self


class _Reservation[C](NotPicklable):
    def __init__(
        self, cluster: C, terms: RateLimitSpec, permits: int, receipt: PermitReceipt
    ) -> None:
        self._cluster = cluster
        self._terms = terms
        self._permits = permits
        self._receipt = receipt

    @property
    def permits(self) -> int:
        """The estimate, or its last correction."""
        return self._permits

    async def _correct(self, limits: PermitPools, n: int, timeout: float | None) -> None:
        n, timeout = check_int("n", n, 0, MAX_PERMITS), timeout_seconds(timeout)
        added, removed = max(0, n - self._permits), max(0, self._permits - n)
        if not (added or removed):
            return
        # If the outcome is unknown, a second call may count permits twice, but never frees twice.
        self._permits -= removed
        try:
            await limits.correct(self._terms, self._receipt, added - removed, timeout)
        except NotApplied, Unsupported, BadArgument:
            self._permits += removed
            raise
        self._permits += added

    def __repr__(self) -> str:
        return f"{type(self).__name__}({decode_name(self._terms.name)!r}, permits={self._permits})"

    def _display_name(self) -> str:
        return "the limiter, and reserve the permits there"


class AsyncReservation(_Reservation["AsyncLimiters"]):
    """Permits taken as an estimate, returned by `limiter.reserve(n)`.

    The estimate applies unless you correct it.
    """

    async def correct(self, n: int, *, timeout: float | None = None) -> None:
        """Replace the estimate with `n` permits; 0 refunds them all. Never waits for permits.

        Unused permits become available again, unless their window has passed. Extra permits count
        for one window from now, even if they exceed the limit, and later calls wait for them.

        Raises NotApplied or OutcomeUnknown if the cluster does not respond within `timeout` seconds
        (None uses the handle's default), and Unsupported with CASPaxos.
        """
        self._cluster.check_open()
        await self._correct(self._cluster._pools(), n, timeout)


@inherit_docstrings(AsyncReservation)
class Reservation(_Reservation["Limiters"]):
    """Permits taken as an estimate, returned by `limiter.reserve(n)`.

    The estimate applies unless you correct it.
    """

    def correct(self, n: int, *, timeout: float | None = None) -> None:
        limits = self._cluster._process_pools()
        self._cluster._client.run(lambda _: self._correct(limits, n, timeout))


class AsyncLimiters:
    """The limiters of an `AsyncCluster`."""

    client: AsyncClient

    def check_open(self) -> None:
        """Raise Closed if the handle is closed."""
        raise NotImplementedError

    def limiter(
        self, name: str, limit: int, *, per: float = 1.0, burst: int | None = None
    ) -> AsyncLimiter:
        """Return a rate limit of `limit` permits in any `per` seconds, shared by all programs.

        Args:
            name: the rate limit's name. If programs set different limits for the same name, all of
                them apply.
            limit: the number of permits.
            per: the length of the sliding window, in seconds.
            burst: smooth the rate by allowing at most this many in any `per * burst / limit`
                seconds. With None, the whole limit can be taken at once.
        """
        self.check_open()
        return AsyncLimiter(self, rate_limit_spec(name, limit, per, burst))

    def _pools(self) -> PermitPools:
        """The permits for a coroutine."""
        return PermitPools.of(self.client)

    def _process_pools(self) -> PermitPools:
        """The permits for a call that blocks."""
        raise BadArgument(
            "a plain `with` would block the event loop on which this limiter gets its permits: "
            "use `async with`"
        )


@inherit_docstrings(AsyncLimiters)
class Limiters:
    """The limiters of a `Cluster`."""

    _client: BlockingClient
    _limits: PermitPools | None = None

    def _check_open(self) -> None:
        """Raise Closed if the handle is closed."""
        raise NotImplementedError

    def limiter(
        self, name: str, limit: int, *, per: float = 1.0, burst: int | None = None
    ) -> Limiter:
        self._check_open()
        return Limiter(self, rate_limit_spec(name, limit, per, burst))

    def _process_pools(self) -> PermitPools:
        """The permits of this process, not those of one that it was forked from."""
        self._check_open()
        if self._limits is None or self._limits.inherited:
            self._limits = self._client.run(_pools_of)
        return self._limits


async def _pools_of(client: AsyncClient) -> PermitPools:
    return PermitPools.of(client)


def rate_limit_spec(name: str, limit: int, per: float, burst: int | None) -> RateLimitSpec:
    """The rules for these arguments of `limiter`; raises BadArgument.

    >>> rate_limit_spec("llm", 100, 1.0, 10).rules
    (RateRule(limit=100, per_us=1000000), RateRule(limit=10, per_us=100000))
    """
    try:
        return _known_specs(name, limit, per, burst)
    except TypeError:  # an argument cannot be hashed
        return _build_spec(name, limit, per, burst)


def _build_spec(name: str, limit: int, per: float, burst: int | None) -> RateLimitSpec:
    data = name_bytes("a limiter", name)
    check_length(name, len(data), MAX_NAME_BYTES)
    limit = check_int("limit", limit, 1, MAX_PERMITS)
    expected = "the window length in seconds, up to ten years"
    per_s = check_number("per", per, expected, above=0.0, most=MAX_WINDOW_US / 1e6)
    rule = RateRule(limit, math.ceil(per_s * 1e6))
    burst = limit if burst is None else check_int("burst", burst, 1, MAX_INT64)
    if burst == limit:
        return RateLimitSpec(data, (rule,))
    if burst > limit:
        raise BadArgument(
            f"burst is {burst}, but no window has more than the limit of {limit}; for larger "
            f"bursts at the same rate, set a limit of {burst} with per={per_s * burst / limit:g}"
        )
    return RateLimitSpec(data, (rule, RateRule(burst, -(-rule.per_us * burst // limit))))


_known_specs = lru_cache(maxsize=256, typed=True)(_build_spec)  # checks take longer than a permit
