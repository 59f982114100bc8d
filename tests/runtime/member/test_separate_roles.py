"""With separate roles, replicas serve clients while the leader may not answer."""

from random import Random
from types import SimpleNamespace
from typing import Any

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration
from raycons.runtime.member.protocol import (
    ChangeMembership,
    IndexAssigned,
    Refused,
    Submit,
    TransferLeadership,
)
from raycons.runtime.member.serving.requests import PendingRequests
from raycons.runtime.member.serving.separate_roles import COMMAND_S, ProposerService, ReplicaService
from tests.consensus.paxos.multipaxos.test_apart import Apart, founders

UNUSED = SimpleNamespace(user_code=lambda: None, is_resuming=False, applied=(1, 1))


class Ports:
    def __init__(self) -> None:
        self.sent: list[Any] = []

    def send(self, to: int, message: Any) -> None:
        self.sent.append(message)

    def respond(self, client: int, message: Any) -> None:
        self.sent.append(message)


def follower() -> SimpleNamespace:
    return SimpleNamespace(id=2, term=1, term_start=0, leader=1, configuration=Configuration((), 1))


def test_only_one_due_command_is_forwarded_at_a_time() -> None:
    ports, unused = Ports(), UNUSED
    replica = follower()
    service = ReplicaService(
        replica, unused, unused, unused, unused, ports, unused, MemberSettings(), random=Random(1)
    )
    service.submit_due(b"sweep", 0.0)
    service.submit_due(b"sweep", 0.02)
    [first] = ports.sent
    assert isinstance(first, Submit)
    assert service.handle_peer(1, IndexAssigned(first.request, 7, 1), 0.03)
    assert service.due_placed == 7
    service.submit_due(b"sweep", 0.04)
    assert len(ports.sent) == 2
    service.submit_due(b"sweep", 0.05 + COMMAND_S)  # the leader never answered
    assert len(ports.sent) == 3


def test_a_lost_change_of_the_members_does_not_keep_leases_from_ending() -> None:
    ports, unused = Ports(), UNUSED
    replica = follower()
    service = ReplicaService(
        replica, unused, unused, unused, unused, ports, unused, MemberSettings(), random=Random(1)
    )
    service.handle_request(7, ChangeMembership(1, TransferLeadership(2), 0), 0.0)
    service.submit_due(b"lapse", 1.0)
    service.submit_due(b"lapse", 1.1 + COMMAND_S)  # the leader has got neither
    assert [type(each) for each in ports.sent] == [ChangeMembership, Submit, Submit]


def test_a_command_that_is_too_long_for_the_log_is_not_passed_on() -> None:
    ports, unused, settings = Ports(), UNUSED, MemberSettings()
    replica = follower()
    service = ReplicaService(
        replica,
        unused,
        unused,
        PendingRequests(ports),  # type: ignore[arg-type]
        unused,
        ports,
        unused,
        settings,
        random=Random(1),
    )
    longest = settings.max_command_bytes
    service.handle_request(9, Submit(1, 0, bytes(longest)), 0.0)
    service.propose_gathered(0.0)
    service.handle_request(9, Submit(2, 0, bytes(longest + 1)), 0.0)
    assert [type(message) for message in ports.sent] == [Submit, Refused]


def test_proxies_learn_which_replicas_have_forwarded_commands_lately() -> None:
    group, unused = Apart(founders()), UNUSED
    group.elect(1)
    service = ProposerService(
        group[1], unused, unused, unused, unused, Ports(), unused, MemberSettings()
    )
    for replica, now in ((8, group.now), (9, group.now + 0.5)):
        service.handle_peer(replica, Submit(1, 0, b"command"), now)
        service.propose_gathered(now)
        [relay] = group[1].drain(now)
        assert relay.message.serving == (replica,)
