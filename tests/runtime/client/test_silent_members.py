"""A member whose probe was lost is probed again, though no call has a timer for it."""

from random import Random

from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.client.settings import ClientSettings

SETTINGS = ClientSettings(attempt_timeout_s=1.0)


def routing_to(*members: int) -> Router:
    routing = Router(Random(1), SETTINGS)
    for member in members:
        routing.connect(member)
    return routing


def test_a_silent_member_is_asked_again_after_a_while() -> None:
    routing = routing_to(1)
    assert [routing.next_to_probe(now=10.0) for _ in range(2)] == [1, NO_MEMBER]
    assert routing.may_send_at() == 11.0
    assert routing.next_to_probe(now=10.9) == NO_MEMBER
    assert routing.next_to_probe(now=11.0) == 1


def test_a_member_that_answers_without_knowing_does_not_hide_the_silent_ones() -> None:
    routing = routing_to(1, 2, 3)
    asked = []
    for step in range(12):
        # 1 and 2 stay silent: a partition took their probes. 3 was removed and does not know.
        asked.append(routing.next_to_probe(now=10.0 + step / 4))
        routing.note_message(3, now=10.0 + step / 4)
    assert asked.count(1) == asked.count(2) == 3


def test_no_member_is_awaited_without_a_connection() -> None:
    assert routing_to().may_send_at() == float("inf")
