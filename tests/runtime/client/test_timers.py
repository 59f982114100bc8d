"""A loop that was held up reads its sockets before it counts the time."""

import asyncio
import socket
import time

import uvloop

from raycons.runtime.client.timers import LATE_S, call_later


def test_an_answer_that_arrived_in_time_comes_before_a_late_timer() -> None:
    events: list[str] = []
    client, member = socket.socketpair()

    async def wait() -> None:
        loop = asyncio.get_running_loop()
        answered, rung = loop.create_future(), loop.create_future()

        def hold_up() -> None:
            """The loop has just looked at its sockets, so its timers come next."""
            member.recv(9)
            call_later(loop, 0.01, ring)
            member.send(b"answer")
            time.sleep(2 * LATE_S)

        def answer() -> None:
            events.append(client.recv(9).decode())
            answered.set_result(None)

        def ring() -> None:
            events.append("timer")
            rung.set_result(None)

        loop.add_reader(client, answer)
        loop.add_reader(member, hold_up)
        client.send(b"request")
        await asyncio.gather(answered, rung)
        loop.remove_reader(client)
        loop.remove_reader(member)

    with client, member, asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(wait())
    assert events == ["answer", "timer"]
