"""Results of many items that do not fit into one command."""

from typing import Any

from raycons.config import MemberSettings
from raycons.runtime.member.protocol import RefusalCode, Refused, Submit
from raycons.runtime.transport.contract import PeerId

from .test_work_queues import Office, in_an_office


class LimitedOffice(Office):
    """Refuses commands that are too large for the log, as a member does."""

    def carry_out(self, member: PeerId, message: Any) -> Any:
        bound = MemberSettings().max_command_bytes
        if isinstance(message, Submit) and len(message.payload) > bound:
            return Refused(message.request, RefusalCode.INVALID, 0)
        return super().carry_out(member, message)


def test_items_are_done_though_their_results_together_exceed_a_command() -> None:
    @in_an_office
    async def run(office: Office) -> None:
        queue = office.queue("bytes")
        tickets = [await queue.put(b"%d" % number) for number in range(20)]
        items = await queue.take_many(20)
        results = [item.value.ljust(1_000_000) for item in items]
        await items.done(results)
        assert [await ticket.result() for ticket in tickets] == results

    run(LimitedOffice())
