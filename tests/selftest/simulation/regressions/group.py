"""A simulated group that a script controls: real members and clients, all invariants, no chance.

A script decides what is written, and which members crash or are cut off. All answers to clients are
checked as in a campaign.
"""

from collections import Counter
from typing import Any

from msgspec.structs import replace

from raycons.config import MemberSettings, RaftSettings
from raycons.lab.simulation.environment import network as shapes
from raycons.lab.simulation.environment.network import BlockMode, NetworkConditions
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.scenario import Scenario, draw
from raycons.lab.simulation.world import World
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import (
    Action,
    AddLearner,
    MembershipChanged,
    ReadLevel,
    ReserveId,
)
from raycons.runtime.state_machines.kv.commands import Put, Range, RangeDone
from raycons.selftest.simulation.members import VirtualMember
from raycons.selftest.simulation.run import LogRun

SEED = 1
PATIENCE_S = 5.0  # virtual seconds that everything in a script may take


def calm_scenario(voters: int = 3, log_limit_bytes: int = 64_000_000, **changes: Any) -> Scenario:
    """A scenario without faults."""
    drawn = draw(World(SEED).random("scenario"))
    scenario = replace(
        drawn,
        voters=voters,
        learners=0,
        clients=1,
        lease_s=0.0,
        drift=0.0,
        turn_s=0.0,
        sync_s=0.001,
        weather=NetworkConditions(),
        raft=RaftSettings(),
        member=MemberSettings(log_limit_bytes=log_limit_bytes, snapshot_chunk_bytes=2000),
        client=ClientSettings(attempt_timeout_s=0.3),
        rates={},
        bends={},
    )
    return replace(scenario, **changes)


class Group:
    """Members that all run, and one client."""

    def __init__(self, voters: int = 3, log_limit_bytes: int = 64_000_000, **changes: Any) -> None:
        """`changes`: other values for fields of the scenario."""
        self._run = LogRun(SEED, calm_scenario(voters, log_limit_bytes, **changes))
        self.members = self._run.members
        self.client = self._run.callers[0]
        for member in self.members.values():
            member.start()
        ClientProcess.start(self.client)  # without the callers that draw what they do
        self._run.operator.start()

    # --- time -----------------------------------------------------------------------------------

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self._run.world.run(self._run.world.now + seconds)

    def await_leader(self) -> VirtualMember:
        """The running leader of the highest term, as soon as its term's first entry commits."""
        self._run.world.run(self._run.world.now + PATIENCE_S, lambda: bool(self._leaders()))
        return self._leaders()[-1]

    def _leaders(self) -> list[VirtualMember]:
        found = [
            (member.engine.replica.term, member.id)
            for member in self.members.values()
            if member.engine is not None
            and member.is_leader
            and member.engine.replica.commit >= member.engine.replica.term_start
        ]
        return [self.members[id] for _, id in sorted(found)]

    def replace(self, member: VirtualMember) -> None:
        """Put a fresh replica in a member's place. The member's process goes on."""
        reserved = self._manage(ReserveId(), self._run.operator.latest_configuration()[0])
        joiner = self._run._build_joiner(reserved.value)
        joiner.start()
        add = AddLearner(joiner.id, joiner.nonce, f"host-{joiner.id}", replaces=member.id)
        self._manage(add, reserved.configuration_index)

    def _manage(self, action: Action, based_on: int) -> MembershipChanged:
        operator, told = self._run.operator, list[Any]()
        operator.core.change_members(action, based_on, operator.now + PATIENCE_S, told.append)
        operator.end_turn()
        [managed] = self._wait_for(told, PATIENCE_S)
        assert isinstance(managed, MembershipChanged), managed
        return managed

    # --- faults ---------------------------------------------------------------------------------

    def isolate(self, member: VirtualMember) -> None:
        """Cut a member off from all others, and from the client."""
        everyone = [*self.members, self.client.id]
        self._run.network.block(shapes.isolate(member.id, everyone), BlockMode.CUT)

    def isolate_client(self) -> None:
        """Cut the client off from all members. Its connections stay, as they do in short cuts."""
        self._run.network.block(shapes.isolate(self.client.id, self.members), BlockMode.CUT)

    def silence(self, member: VirtualMember) -> None:
        """What a member tells the client is lost, while it hears everything."""
        self._run.network.block(shapes.one_way([member.id], [self.client.id]), BlockMode.CUT)

    def delay(self, member: VirtualMember, rtt_s: float) -> None:
        """Move a member away from the other members."""
        self._run.network.add_delay(shapes.isolate(member.id, self.members), rtt_s / 2)

    def transfer_leadership(self, to: VirtualMember) -> None:
        """Have the leader begin to hand over."""
        leader = self.await_leader()
        assert leader.replica is not None
        assert leader.replica.transfer(to.id, leader.now) is None

    def heal(self) -> None:
        """Everybody reaches everybody."""
        self._run.network.heal()

    # --- what the client does ---------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, timeout_s: float = PATIENCE_S) -> Any:
        """Write, and give what the client was told: a result or an exception."""
        return self._ended(self.begin_put(key, value, timeout_s), timeout_s)

    def begin_put(self, key: bytes, value: bytes, timeout_s: float = PATIENCE_S) -> list[Any]:
        """Begin to write; what the client is told comes into the list, judged."""
        operation, told, floor = Put(key, value), [], self._run.history.floor

        def done(result: Any) -> None:
            if isinstance(result, Exception):
                self._run.history.on_failure(operation, result)
            else:
                self._run.history.on_success(operation, result, floor)
            told.append(result)

        self.client.core.submit(operation, self.client.now + timeout_s, done)
        self.client.end_turn()
        return told

    def get(self, key: bytes) -> bytes | None:
        """Read the newest value."""
        operation, told, floor = Range(key), [], self._run.history.floor
        deadline = self.client.now + PATIENCE_S
        self.client.core.read(operation, ReadLevel.LINEARIZABLE, deadline, told.append)
        self.client.end_turn()
        [result] = self._wait_for(told, PATIENCE_S)
        assert isinstance(result, RangeDone), result
        self._run.history.on_success(operation, result, floor)
        return result.pairs[0].value if result.pairs else None

    def _ended(self, told: list[Any], timeout_s: float) -> Any:
        return self._wait_for(told, timeout_s)[0]

    def _wait_for(self, told: list[Any], timeout_s: float) -> list[Any]:
        self._run.world.run(self._run.world.now + timeout_s + 1.0, lambda: bool(told))
        return told

    # --- the end ----------------------------------------------------------------------------------

    @property
    def events(self) -> Counter[str]:
        """How often members told of what."""
        return self._run.events

    @property
    def effects(self) -> list[bytes]:
        """The writes that took effect, each as often as it did."""
        return list(self._run.history.oracle.effects)

    def all_equal(self) -> bool:
        """Whether all running members hold, and have applied, the same log after a second."""
        self.wait(1.0)
        replicas = [m.engine.replica for m in self.members.values() if m.engine is not None]
        return len({(replica.log.last, replica.commit) for replica in replicas}) == 1
