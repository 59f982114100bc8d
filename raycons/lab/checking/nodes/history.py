"""The requests of a run, and whether their results are linearizable."""

import itertools
import re
from string import ascii_lowercase

from raycons import verify
from raycons.lab.nodes.host import Reply
from raycons.lab.nodes.request import Request
from raycons.lab.nodes.values import format_value

# The checker's limit counts its looks at the clock, so that the verdict is the same on every host.
CHECKER_BUDGET = 20_000
_WRITTEN = re.compile(r"[a-z]|<\d+>")


class History:
    """Each request has its own client. Time is the number of the step."""

    def __init__(self) -> None:
        self.requests: dict[int, Request] = {}
        self.replies: dict[int, Reply] = {}
        self.open_writes: set[int] = set()
        self.finished_writes = 0
        self._called: dict[int, int] = {}
        self._returned: dict[int, int] = {}

    def begin(self, op: str, key: str, step: int) -> Request:
        """Create a request. Writes have the unique values "a" to "z", then "<27>" and so on."""
        number = len(self.requests) + 1
        # No value is a part of another, which lets the checker ignore writes that nobody saw.
        value = ascii_lowercase[number - 1 : number] or f"<{number}>"
        request = Request(number, op, key, None if op == "get" else value)
        self.requests[request.id], self._called[request.id] = request, 2 * step
        if op != "get":
            self.open_writes.add(request.id)
        return request

    def end(self, reply: Reply, step: int) -> None:
        """Record the first reply to a request."""
        if (number := reply.request_id) in self.requests and number not in self.replies:
            self.replies[number], self._returned[number] = reply, 2 * step + 1
            self.finished_writes += number in self.open_writes and not reply.refused
            self.open_writes.discard(number)

    def succeeded(self, number: int) -> bool:
        """Whether the request has a result."""
        return number in self.replies and not self.replies[number].refused

    def anomaly(self) -> str | None:
        """Explain why the history is not linearizable. Raises TimeoutError if that is undecided."""
        if (violation := self._violation()) is None:
            return None
        last = violation.impossible
        return (
            "The clients' history is not linearizable: no order of the requests explains why "
            f"{format_value(self.requests[last.client])} returned {last.out!r}."
        )

    def conflict(self) -> list[int]:
        """The impossible read, after the latest request that it contradicts; or none at all.

        A read can also contradict the writes that it shows, for example by their order. Raises
        TimeoutError like `anomaly`.
        """
        if (violation := self._violation()) is None:
            return []
        read, seen = violation.impossible.client, _WRITTEN.findall(violation.impossible.out or "")
        shown = [request.id for request in self.requests.values() if request.value in seen]
        causes = [finding.op for finding in violation.findings] or violation.operations
        involved = {op.client for op in causes} - {read, *shown}
        others = [number for number in self.replies if number in involved]
        earlier = [number for number in others if self._returned[number] < self._called[read]]
        return [*(earlier[-1:] or others[-1:] or shown), read]

    def _violation(self) -> verify.Violation | None:
        if self._has_obvious_order():
            return None
        history = []
        for number, op, key, value in self.requests.values():
            if self.succeeded(number) or number in self.open_writes:
                times = self._called[number], self._returned.get(number)
                out = self.replies[number].result if op == "get" else None
                history.append(verify.Operation(number, op, key, *times, value, out=out))
        verdict = verify.check(history, timeout=CHECKER_BUDGET, clock=itertools.count().__next__)
        if verdict.answer == "undecided":
            raise TimeoutError("the history has too many concurrent requests to be checked")
        return verdict.violation

    def _has_obvious_order(self) -> bool:
        """Try one order, which usually saves the search: each write happens as late as it can.

        Whatever this guesses, it executes a write at most once and while the write is pending.
        """
        called, values = self._called, dict[str, str]()
        served = [self.requests[number] for number, it in self.replies.items() if not it.refused]
        pending = {it.value: it for it in served if it.op != "get"}
        pending |= {self.requests[it].value: self.requests[it] for it in self.open_writes}
        results = sorted({reply.result or "" for reply in self.replies.values()}, reverse=True)
        replaced: dict[tuple[str, str | None], int] = {}  # when a key stopped having a value

        def execute(writes: str, now: int) -> None:
            for value in _WRITTEN.findall(writes):
                if value in pending and called[pending[value].id] < now:
                    write = pending.pop(value)
                    replaced[write.key, values.get(write.key)] = now
                    write.apply(values)

        for number, op, key, value in served:  # in the order of the replies
            now, result = self._returned[number], self.replies[number].result
            if value in pending:  # after the writes that a read shows before it
                seen = next((each for each in results if value in each), "")
                execute(seen.partition(value)[0] + value, now)
            elif op == "get" and result != values.get(key):
                if replaced.get((key, result), -1) < called[number]:
                    execute(result or "", now)
                    if result != values.get(key):
                        return False
        return True
