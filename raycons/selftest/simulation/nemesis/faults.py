"""The nemesis: it injects faults at the scenario's rates, and ends each after a while.

Every kind of fault has a method, which also schedules the fault's end. `stop_faults` ends all
faults at once, and no new ones follow.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment import network as shapes
from raycons.lab.simulation.environment.network import BlockMode, Link
from raycons.lab.simulation.processes.clients import WorkloadClient
from raycons.lab.simulation.scenario import draw_degraded_network
from raycons.selftest.simulation.coordination.lock_clients import LockClient
from raycons.selftest.simulation.group import Group, GroupMember
from raycons.selftest.simulation.nemesis.impostors import ImpostorInjector, MakeProcess
from raycons.selftest.simulation.nemesis.leader_failures import LeaderFailures
from raycons.selftest.simulation.nemesis.partitions import draw_shape
from raycons.selftest.simulation.nemesis.reconfiguration import Reconfigurer


class Nemesis:
    """Draws and injects faults. `counts` counts each kind."""

    def __init__(
        self,
        group: Group,
        callers: Sequence[WorkloadClient],
        operator: Reconfigurer[Any],
        make_impostor: MakeProcess,
    ) -> None:
        self._world = group.world
        self._random = group.world.random("nemesis")
        self._network = group.network
        self._scenario = scenario = group.scenario
        self._members: Mapping[int, GroupMember] = group.members
        self._callers = callers
        self._operator = operator
        self.impostors = ImpostorInjector(group, make_impostor)
        self._active = True
        self._failures = LeaderFailures(group, operator, self._idle)
        sharing = scenario.sharing
        self._rates = {**scenario.rates, **(sharing.rates if sharing is not None else {})}
        self.counts: Counter[str] = Counter()
        self._kinds: dict[str, Callable[[], object]] = {
            "crash": self._crash,
            "crash-all": self._crash_all,
            "pause": self._pause,
            "partition": self._partition,
            "tear": self._drop_member_connections,
            "weather": self._degrade_network,
            "reset": self._reset_connection,
            "slow-disk": self._slow_disk,
            "slow-disks": self._slow_disks,
            "lossy-member": self._lossy_member,
            "stalled-disk": partial(self._set_disk_flag, "stalled", "stalled-disk"),
            "clock": self._skew_clock,
            "transfer": self._operator.transfer,
            "membership": self._operator.change_members,
            "lost-disk": self._operator.lose_disk,
            "client-crash": self._client_crash,
            "client-pause": self._client_pause,
            "clog": self._slow_link,
            "swizzle": self._rolling_partition,
            "io-error": self._io_error,
            "disk-full": partial(self._set_disk_flag, "full", "disk-full"),
            "bit-rot": self._operator.corrupt_disk,
            "lost-fsync": self._lost_fsync,
            "doze": self._pause_leader_and_restart_others,
            "shun": self._isolate_leader_from_clients,
            "impostor": self._start_impostor,
            "idle": self._idle,
            "leader-failures": self._failures.begin,
        }

    def begin(self) -> None:
        """Schedule the first fault of each kind in the scenario."""
        for kind in self._rates:
            self._schedule(kind)

    def _schedule(self, kind: str) -> None:
        pause_s = self._random.expovariate(self._rates[kind])
        self._world.after(pause_s, self._inject, kind)

    def _inject(self, kind: str) -> None:
        if self._active:
            self.counts[kind] += 1
            self._kinds[kind]()
            self._schedule(kind)

    def _later(self, delay_s: float, step: Callable[[], None]) -> None:
        """Take the next step of a fault after a while, unless the faults have ended by then."""
        self._world.after(delay_s, lambda _: step() if self._active else None)

    def heal_only(self, core: frozenset[ReplicaId]) -> None:
        """Heal `core` and the clients; the others get a fault that stays.

        Each of the others is crashed, paused or disconnected: from all members or some of `core`,
        in one direction or both. None has a slow disk: the group keeps a leader that is only slow,
        and all clients may then time out.
        """
        self._active = self.impostors.active = self._failures.active = False
        self._world.log_event("heal-only", sorted(core))
        self._network.heal()
        self._network.weather = shapes.NetworkConditions()
        everyone = [*self._members, *(caller.id for caller in self._callers)]
        for member in self._members.values():
            if member.id in core:
                self._heal(member)
            elif not member.destroyed:
                self._keep_faulty(member, core, everyone)
        self._heal_clients()

    def _keep_faulty(
        self, member: GroupMember, core: frozenset[ReplicaId], everyone: list[int]
    ) -> None:
        member.disk.restore_speed()
        fate = self._random.choice(["crash", "pause", "isolate", "mute", "deaf"])
        whom = everyone
        partly = fate not in ("crash", "pause") and self._random.random() < 0.5
        if partly:
            whom = self._random.sample(sorted(core), self._random.randint(1, len(core)))
            whom += self._last_replicas_of(member.id, reached=core.difference(whom), core=core)
            self.counts["partly cut off"] += 1
        self.counts[f"doom {fate}"] += 1
        self._world.log_event("doom", f"member {member.id}", fate, whom)
        match fate:
            case "crash":
                member.crash()
            case "pause":
                member.pause()
            case "isolate":
                self._network.block(shapes.isolate(member.id, whom), BlockMode.CUT)
            case "mute":
                self._network.block(shapes.one_way([member.id], whom), BlockMode.CUT)
            case _:
                self._network.block(shapes.one_way(whom, [member.id]), BlockMode.CUT)
        member.stays_down = not member.running

    def _last_replicas_of(
        self, id: ReplicaId, reached: frozenset[ReplicaId], core: frozenset[ReplicaId]
    ) -> list[ReplicaId]:
        """The faulty replicas, if this member is a proposer that reaches no healed one.

        It must lose these, too: a leader stays while any replica answers, even one that is stuck.
        """
        _, configuration = self._operator.latest_configuration()
        replicas = configuration.playing(Duty.REPLICA)
        is_cut_off = id in configuration.proposers and replicas.isdisjoint(reached)
        return sorted(replicas - core) if is_cut_off else []

    def _heal(self, member: GroupMember) -> None:
        member.disk.restore_speed()
        member.disk.stalled, member.disk.full = False, False
        member.stays_down = False
        member.restart()
        member.resume()

    def _heal_clients(self) -> None:
        for caller in self._callers:
            caller.idle_until = 0.0
            self._restart_client(caller)

    def stop_faults(self) -> None:
        """End all faults: all members run, reach each other, and have fast disks and links."""
        self._active = self._failures.active = False
        self._world.log_event("calm")
        self._network.heal()
        self._network.weather = shapes.NetworkConditions()
        self.impostors.end_all()
        for member in self._members.values():
            if not member.is_healthy and not member.destroyed:
                self._operator.decommission(member)  # as after a scrub that found the damage
            self._heal(member)
        self._heal_clients()

    # --- processes --------------------------------------------------------------------------------

    def _live_members(self) -> list[GroupMember]:
        return [member for member in self._members.values() if not member.destroyed]

    def _crash(self) -> None:
        standing = self._live_members()
        several = self._random.random() < 0.2
        count = self._random.randint(1, len(standing)) if several else 1
        for member in self._random.sample(standing, count):
            self._crash_and_restart(member, self._random.uniform(0.02, 2.0))

    def _crash_all(self) -> None:
        for member in self._live_members():
            self._crash_and_restart(member, self._random.uniform(0.02, 0.5))

    def _crash_and_restart(self, member: GroupMember, down_s: float) -> None:
        if member.running:
            member.crash()
            self._later(down_s, member.restart)

    def _pause(self) -> None:
        member = self._random.choice(self._live_members())
        member.pause()
        self._later(self._random.uniform(0.02, 1.5), member.resume)

    def _pause_leader_and_restart_others(self) -> None:
        """Pause a leader, and restart all others before it resumes."""
        for member in self._leaders()[:1]:
            member.pause()
            self._later(self._random.uniform(0.3, 1.5), member.resume)
            for other in self._live_members():
                if other is not member:
                    self._crash_and_restart(other, self._random.uniform(0.02, 0.2))

    def _start_impostor(self) -> None:
        """Start an impostor of a member, which may be down meanwhile."""
        standing = self._live_members()
        member = self._random.choice(standing)
        others = [other for other in standing if other is not member]
        _, configuration = self._operator.latest_configuration()
        if member.id in configuration.ids:
            self.impostors.start_impostor(member, others, configuration)
        if self._random.random() < 0.6:
            self._crash_and_restart(member, self._random.uniform(0.5, 3.0))

    def _leaders(self) -> list[GroupMember]:
        return [member for member in self._live_members() if member.is_leader]

    def _client_crash(self) -> None:
        caller = self._random.choice(self._callers)
        if caller.running:
            caller.crash()
            self._world.after(self._random.uniform(0.05, 1.0), self._restart_client, caller)

    def _restart_client(self, caller: WorkloadClient) -> None:
        if not caller.running:
            caller.start()

    def _idle(self) -> float:
        """Have the clients begin no reads and writes for a while; returns for how many seconds."""
        idle_s = self._random.uniform(0.5, 5.0)
        self._world.log_event("idle", f"{idle_s:.3f} s")
        for caller in self._callers:
            caller.idle_until = self._world.now + idle_s
        return idle_s

    def _client_pause(self) -> None:
        """Pause a client that holds locks; it always resumes."""
        client = self._random.choice([one for one in self._callers if isinstance(one, LockClient)])
        client.pause()
        self._world.after(self._random.uniform(0.02, 4.0), lambda _: client.resume())

    # --- the network ------------------------------------------------------------------------------

    def _partition(self) -> None:
        members = [member.id for member in self._live_members()]
        shape, links = draw_shape(self._random, members, [caller.id for caller in self._callers])
        self.counts[f"partition {shape}"] += 1
        self._block(links, self._random.choice([BlockMode.CUT, BlockMode.HOLD]))

    def _rolling_partition(self) -> None:
        """Disconnect some members one by one, and heal them in another order (FoundationDB)."""
        random = self._random
        standing = [member.id for member in self._live_members()]
        everyone = standing + [caller.id for caller in self._callers]
        for id in random.sample(standing, random.randint(1, len(standing))):
            links = shapes.isolate(id, everyone)
            self._later(random.uniform(0.0, 1.0), partial(self._cut, links))
            self._later(random.uniform(1.0, 2.5), partial(self._unblock, links))

    def _cut(self, links: list[Link]) -> None:
        self._world.log_event("cut", links)
        self._network.block(links, BlockMode.CUT)

    def _slow_link(self) -> None:
        """Slow down a link in one or both directions, or all links to one member."""
        random = self._random
        members = [member.id for member in self._live_members()]
        one = random.choice(members)
        other = random.choice(members + [caller.id for caller in self._callers])
        links = random.choice(
            [
                shapes.one_way([one], [other]),
                shapes.one_way([other], [one]),
                shapes.isolate(one, [one, other]),
                shapes.one_way(members, [one]),
            ]
        )
        delay_s = 10 ** random.uniform(-2.5, 0.0)
        self._world.log_event("clog", links, f"{delay_s:.3f} s")
        self._network.add_delay(links, delay_s)
        self._world.after(random.uniform(0.1, 3.0), lambda _: self._network.add_delay(links, 0.0))

    def _drop_member_connections(self) -> None:
        """End all connections of a member that continues to run, and may be the leader.

        Learners may stay connected to it, and each client reaches only one of the two sides.
        """
        random, standing = self._random, self._live_members()
        one = random.choice(self._leaders() or standing).id
        _, configuration = self._operator.latest_configuration()
        others = [member.id for member in standing if member.id != one]
        near = [one, *(id for id in others if self._keeps_connection(id, configuration))]
        far = [id for id in others if id not in near]
        for here in near:
            for there in far:
                self._network.reset(here, there)
        clients = [caller.id for caller in self._callers]
        side = near + [id for id in clients if random.random() < 0.5]
        links = shapes.split(side, [id for id in far + clients if id not in side])
        self._block(links, BlockMode.CUT)

    def _keeps_connection(self, id: ReplicaId, configuration: Configuration) -> bool:
        return id not in configuration.electors and self._random.random() < 0.5

    def _isolate_leader_from_clients(self) -> None:
        """Disconnect the leader from all clients, which must then ask its followers."""
        for leader in self._leaders()[:1]:
            clients = [caller.id for caller in self._callers]
            self._block(shapes.split([leader.id], clients), BlockMode.CUT)

    def _block(self, links: list[Link], how: BlockMode) -> None:
        self._world.log_event("partition", how.value, links)
        self._network.block(links, how)
        self._later(self._random.uniform(0.05, 3.0), partial(self._unblock, links))

    def _unblock(self, links: list[Link]) -> None:
        self._world.log_event("heal", links)
        self._network.unblock(links)

    def _degrade_network(self) -> None:
        self._network.weather = draw_degraded_network(self._random, self._scenario.weather)
        self._world.log_event("weather", self._network.weather)
        self._later(self._random.uniform(0.1, 2.0), self._restore_network)

    def _restore_network(self) -> None:
        self._network.weather = self._scenario.weather

    def _lossy_member(self) -> None:
        """Make one member, often the leader, lose messages, until it is another one's turn."""
        members = self._live_members()
        one = self._random.choice(members + 3 * self._leaders()).id
        loss = self._random.uniform(0.05, 0.5)
        self._world.log_event("lossy-member", one, f"{loss:.2f}")
        self._network.lossy = dict.fromkeys(shapes.isolate(one, [it.id for it in members]), loss)

    def _reset_connection(self) -> None:
        member = self._random.choice(self._live_members()).id
        others = [other.id for other in self._live_members() if other.id != member]
        others += [caller.id for caller in self._callers]
        peer = self._random.choice(others)
        self._world.log_event("reset", member, peer)
        self._network.reset(member, peer)

    # --- disks and clocks -------------------------------------------------------------------------

    def _slow_disk(self) -> None:
        member = self._random.choice(self._live_members())
        member.disk.slowness = self._random.uniform(5.0, 100.0)
        self._world.log_event("slow-disk", member.id, member.disk.slowness)
        self._later(self._random.uniform(0.1, 2.0), member.disk.restore_speed)

    def _slow_disks(self) -> None:
        """Make the syncs of most members take longer than an election timeout."""
        sync_s = 3 * 10 ** self._random.uniform(-1.2, 0.0)
        for member in self._live_members():
            if self._random.random() < 0.8:
                member.disk.slowness = sync_s / self._scenario.sync_s
                self._world.log_event("slow-disk", member.id, member.disk.slowness)
                self._later(1 + 4 * sync_s, member.disk.restore_speed)

    def _set_disk_flag(self, flag: str, kind: str) -> None:
        """Make a disk `stalled` or `full` for a while."""
        member = self._random.choice(self._live_members())
        setattr(member.disk, flag, True)
        self._world.log_event(kind, member.id)
        self._later(self._random.uniform(0.1, 2.0), partial(setattr, member.disk, flag, False))

    def _io_error(self) -> None:
        """Fail a write in the middle of a turn, or a sync; the process ends."""
        disk = self._random.choice(self._live_members()).disk
        if self._random.random() < 0.5:
            disk.fail_sync()
        else:
            disk.fail_after(self._random.randint(0, 4))

    def _lost_fsync(self) -> None:
        """Make a voter's disk lose synced data; the voter restarts, and is later replaced."""
        member = self._operator.lose_synced_writes()
        if member is not None:
            self._later(self._random.uniform(0.02, 0.5), member.restart)
            self._later(self._random.uniform(0.5, 2.0), partial(self._replace_soon, member))

    def _replace_soon(self, member: GroupMember) -> None:
        """Have the member replaced as soon as possible, unless its disk lost nothing."""
        _, configuration = self._operator.latest_configuration()
        if not member.is_healthy and member.id in configuration.voters:
            self._operator.change_members()
            self._later(1.0, partial(self._replace_soon, member))

    def _skew_clock(self) -> None:
        member = self._random.choice(self._live_members())
        leaps = self._scenario.jumps and self._random.random() < 0.5
        forward_s = self._random.uniform(0.0, 5.0) if leaps else 0.0
        member.change_clock(member.draw_rate(), forward_s)
