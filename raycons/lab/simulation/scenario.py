"""Scenarios: the sizes, timings, limits and kinds of faults that a seed draws at the start.

Each seed switches off some kinds of faults, and draws the rates of the others over two orders of
magnitude ("swarm testing": Groce and others, ISSTA 2012). If every run had all faults at their
average rates, some states would never be reached.
"""

from random import Random

import msgspec
from msgspec.structs import replace

from raycons.config import ADAPTIVE_WINDOW, MemberSettings, RaftSettings, RegisterSettings, Roles
from raycons.lab.simulation.buggify import MULTIPAXOS_BENDS, MULTIPAXOS_POINTS, draw_rates
from raycons.lab.simulation.byte_limits import draw_byte_limits
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.lock_scenario import LockScenario, draw_lock_scenario
from raycons.lab.simulation.processes.read_levels import ReadLevelShares, draw_levels
from raycons.lab.simulation.quorums import KINDS, Kind
from raycons.lab.simulation.world import World
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.settings import LEASE_S, WINDOW
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

# The kinds of faults, with the highest rate (per virtual second) that a seed may draw.
FAULTS: dict[str, float] = {
    "crash": 1.0,
    "crash-all": 0.15,
    "pause": 0.8,
    "partition": 0.8,
    "tear": 0.5,
    "weather": 0.6,
    "reset": 1.5,
    "slow-disk": 0.5,
    "stalled-disk": 0.3,
    "clock": 0.5,
    "transfer": 0.5,
    "membership": 0.6,
    "lost-disk": 0.3,
    "client-crash": 0.3,
    "clog": 0.8,
    "swizzle": 0.2,
    "io-error": 0.3,
    "disk-full": 0.2,
    "bit-rot": 0.2,
    "lost-fsync": 0.2,
    "impostor": 0.5,
}
# Lasting faults, which only some seeds have.
DEGRADATIONS: dict[str, float] = {
    "slow-disks": 0.15,
    "lossy-member": 0.3,
    "idle": 0.25,
    "leader-failures": 0.6,
}
SHARE_OF_DEGRADATIONS = 0.25
# No seed has both these faults and impostors: a joining replica cannot tell a copy from the
# original (see `impostors`).
MEMBERSHIP_FAULTS = ("membership", "lost-disk", "bit-rot", "lost-fsync")
# Groups with separate roles do not have these faults: their leader does not know what an acceptor
# acknowledged.
COLOCATED_ONLY_FAULTS = ("impostor", "lost-fsync")
SHARE_OF_SEPARATE_ROLES = 0.25  # how many seeds of MultiPaxos have separate roles
SHARE_OF_WIDE_AREA = 0.2  # how many seeds have distant members
SHARE_OF_PRODUCTION = 0.25  # how many seeds have the settings of a real cluster
SHARE_OF_BYTE_LIMITS = 0.35  # how many have low limits in bytes instead
LAN_RTT_S = 0.01  # the round trip, with a sync, that the time limits of a run allow for
MAX_MEMBERS = 7
SHARE_OF_FAULTS = 0.55  # the probability that a seed has a given kind
# The operations of clients, with average weights; a seed changes each by up to a factor of five.
OPERATION_WEIGHTS: dict[str, float] = {
    "get": 0.25,
    "scan": 0.05,
    "put": 0.3,
    "swap": 0.2,
    "append": 0.15,
    "move": 0.1,  # a transaction that writes one key and deletes another
    "compare": 0.1,  # a transaction with a condition and two branches
}
LEASE_DRIFT = 0.04  # the most that clocks drift if there are leases: less than half the margin


class Scenario(msgspec.Struct, frozen=True, kw_only=True):
    """What one seed has drawn. The defaults are those of an experiment: no faults or workload."""

    voters: int
    learners: int = 0  # at the start; with the voters, at most seven
    clients: int = 0
    work: dict[str, float] = {}  # weights of the kinds of operations
    stale_share: float = 0.0  # of the reads
    concurrency: int = 0  # operations that a client has in progress at once
    keys: int = 0
    think_s: float  # mean pause between a client's operations
    value_bytes: int = 0  # the size of the larger values
    timeout_s: float = 0.0  # of a client's operation
    lease_s: float = 0.0
    drift: float = 0.0  # clocks run between 1 - drift and 1 + drift
    jumps: bool = False  # whether clocks may jump ahead
    turn_s: float = 0.0  # how long a member collects events for a turn; 0: a turn for each event
    sync_s: float
    weather: NetworkConditions
    raft: RaftSettings
    member: MemberSettings
    client: ClientSettings = ClientSettings()
    keep_revisions: int = 0  # old revisions that are kept from compaction
    rates: dict[str, float] = {}  # of each kind of fault, per second
    bends: dict[str, float] = {}  # the probability of a bend at each bent point
    protocol: str = "raft"
    window: int = 0  # as in a Configuration
    quorums: Kind = "majority"
    roles: Roles | None = None  # separate roles of MultiPaxos; they replace `voters` and `learners`
    registers: RegisterSettings = RegisterSettings()
    sharing: LockScenario | None = None  # clients with locks and watches, in some seeds
    levels: ReadLevelShares | None = None  # session reads, in some seeds
    long_share: float = 0.0  # of the operations, those that change all keys
    key_ttl_s: float = 0.0  # the longest time to live of a key; 0: clients write none with one
    cancel_share: float = 0.0  # of the operations, those that are cancelled soon after they begin
    rising_share: float = 0.0  # of the operations, the puts of a new key that follows all others
    part_work: int = 5000  # of the parts in which members answer scans and watches
    rtt_s: float = 0.0  # between the most distant members, also after the faults have ended
    # Unless 0, leaders have a random load, and while busy wait for this share of their clients.
    linger_share: float = 0.0
    production: bool = False  # whether members keep their defaults, also for keys and watches
    byte_limits: dict[str, int] = {}  # the lowered ones; see `byte_limits`
    gather_s: float = 0.0  # how long a client may collect operations for one frame
    free_bytes: int = 0  # unless 0, disks often have at most this much room for a snapshot
    version: int = VERSION  # the format of commands
    has_object: bool = False  # whether entries need the `stamps` of a user's object

    @property
    def slowdown(self) -> float:
        """How many times as long everything may take because of the distance."""
        return 1 + self.rtt_s / LAN_RTT_S

    @property
    def key_value(self) -> KeyValueSettings:
        """The limits on keys, values and answers, and how many old revisions stay."""
        if self.production:
            return KeyValueSettings(max_value_bytes=self.member.max_value_bytes)
        small = KeyValueSettings(
            max_value_bytes=self.member.max_value_bytes,
            keep_revisions=self.keep_revisions,
            sweep_records=8,
            short_range=1,
            short_txn=1,
            carried_records=2,
            part_work=self.part_work,
        )
        if self.sharing is None:
            return small
        return replace(
            small,
            keep_revisions=self.sharing.keep_revisions,
            recent_bytes=self.sharing.recent_bytes,
        )


def draw_seed(seed: int, protocol: str = "raft") -> Scenario:
    """The scenario of a seed of a group with a log."""
    world = World(seed)
    return _with_additions(draw(world.random("scenario"), protocol), world)


def draw_seed_with_separate_roles(seed: int) -> Scenario:
    """The scenario of a seed of MultiPaxos that always has separate roles."""
    world = World(seed)
    return _with_additions(draw_separate_roles(world.random("scenario")), world)


def _with_additions(drawn: Scenario, world: World) -> Scenario:
    """Add the workloads, limits and faults that have random generators of their own."""
    sharing = draw_lock_scenario(world.random("sharing"))
    long_share = world.random("long").choice([0.0, 0.0, 0.02, 0.1])
    part_work = world.random("parts").choice([5, 20, 5000])
    drawn = replace(
        drawn,
        sharing=sharing,
        levels=draw_levels(world.random("levels")),
        long_share=long_share,
        key_ttl_s=world.random("ttl").choice([0.0, 0.3, 1.0, 3.0, 10.0]),
        part_work=part_work,
        linger_share=world.random("linger").choices([0.0, 1.1, 2.0], [70, 15, 15])[0],
    )
    drawn = with_client_habits(drawn, world)
    return with_distance(with_degradations(with_limits(drawn, world), world), world)


def with_client_habits(scenario: Scenario, world: World) -> Scenario:
    """In some seeds, let clients cancel many operations, or write rising keys."""
    random = world.random("habits")
    return replace(
        scenario,
        cancel_share=random.choice([0.0, 0.0, 0.1, 0.4]),
        rising_share=random.choice([0.0, 0.0, 0.0, 0.2]),
    )


def with_limits(scenario: Scenario, world: World) -> Scenario:
    """Give some seeds the settings of a real cluster, and others low limits in bytes."""
    random = world.random("profile")
    drawn = random.random()
    if drawn < SHARE_OF_PRODUCTION:
        return _with_production_settings(scenario)
    if drawn >= SHARE_OF_PRODUCTION + SHARE_OF_BYTE_LIMITS:
        return scenario
    if random.random() < 0.6:  # only a frame with several operations can be cut
        think_s = scenario.think_s * 8 / scenario.concurrency  # for the same load
        scenario = replace(scenario, concurrency=8, think_s=think_s, gather_s=0.1)
    return replace(
        scenario,
        free_bytes=random.choice([0, 10, 100]) * scenario.value_bytes,
        byte_limits=draw_byte_limits(random, scenario.value_bytes),
    )


def _with_production_settings(scenario: Scenario) -> Scenario:
    """The same group, workload and faults, with the default of every setting."""
    return replace(
        scenario,
        production=True,
        raft=RaftSettings(),
        member=MemberSettings(),
        client=ClientSettings(),
        registers=RegisterSettings(),
        window=WINDOW if scenario.window else 0,
        lease_s=LEASE_S if scenario.lease_s else 0.0,
    )


def with_degradations(scenario: Scenario, world: World) -> Scenario:
    """In some seeds, add very slow disks, lossy links, idle clients, or failing leaders."""
    random = world.random("degradations")
    rates = {
        kind: rate for kind, rate in DEGRADATIONS.items() if random.random() < SHARE_OF_DEGRADATIONS
    }
    return replace(scenario, rates=scenario.rates | rates)


def with_distance(scenario: Scenario, world: World) -> Scenario:
    """In some seeds, move the members of a group with a log apart, and raise the timeouts.

    Those are the ones that a user would raise. Retries must adapt by themselves.
    """
    far = replace(scenario, rtt_s=draw_rtt(world))
    if not far.rtt_s:
        return scenario
    random, raft, slowdown = world.random("timeouts"), far.raft, far.slowdown
    election_s = max(raft.election_timeout_s, random.choice([5, 10]) * far.rtt_s)
    raised = election_s / raft.election_timeout_s
    heartbeat_s = raft.heartbeat_interval_s * random.choice([1.0, raised, raised])
    return replace(
        far,
        raft=replace(raft, election_timeout_s=election_s, heartbeat_interval_s=heartbeat_s),
        lease_s=far.lease_s * random.choice([1.0, raised]),
        timeout_s=max(far.timeout_s, 1.0) * slowdown,
        client=replace(far.client, session_ttl_s=far.client.session_ttl_s * slowdown),
        sharing=far.sharing and replace(far.sharing, ttl_s=far.sharing.ttl_s * slowdown),
        rates={kind: rate / max(1.0, election_s) for kind, rate in far.rates.items()},
    )


def draw_rtt(world: World) -> float:
    """A seed's `rtt_s`; 0 for most seeds."""
    random = world.random("distance")
    is_wide = random.random() < SHARE_OF_WIDE_AREA
    return random.choice([0.01, 0.05, 0.17, 0.3]) if is_wide else 0.0


def draw(random: Random, protocol: str = "raft") -> Scenario:
    """Draw a scenario. Equal generators give equal ones, except for what one protocol adds."""
    scenario = _draw(random)
    if protocol == "multipaxos":
        bends = {**scenario.bends, **draw_rates(random, MULTIPAXOS_POINTS), **MULTIPAXOS_BENDS}
        window = random.choice([1, 2, 5, 20, 128])
        quorums = random.choice(KINDS)
        scenario = replace(scenario, protocol=protocol, window=window, bends=bends, quorums=quorums)
        if random.random() < SHARE_OF_SEPARATE_ROLES:
            scenario = _with_drawn_roles(scenario, random)
    return scenario


def draw_separate_roles(random: Random) -> Scenario:
    """Draw MultiPaxos with separate roles, mostly with a short window before changes apply."""
    scenario = draw(random, "multipaxos")
    if scenario.roles is None:
        scenario = _with_drawn_roles(scenario, random)
    return replace(scenario, window=random.choice([1, 2, scenario.window]))


def _with_drawn_roles(scenario: Scenario, random: Random) -> Scenario:
    acceptors = [4, 4, 6, 6] if scenario.quorums == "grid" else [1, 3, 3, 5]
    roles = Roles(
        proposers=random.choice([1, 2, 2, 3]),
        proxies=random.choice([1, 2, 0, 3]),
        acceptors=random.choice(acceptors),
        replicas=random.choice([1, 2, 3, 3]),
    )
    return with_separate_roles(scenario, roles, scenario.quorums)


def with_separate_roles(scenario: Scenario, roles: Roles, quorums: Kind = "majority") -> Scenario:
    """The same scenario, for a group with separate roles."""
    rates = {
        kind: rate for kind, rate in scenario.rates.items() if kind not in COLOCATED_ONLY_FAULTS
    }
    return replace(scenario, roles=roles, rates=rates, quorums=quorums)


def _draw(random: Random) -> Scenario:
    election_s = random.choice([0.1, 0.15, 0.2, 0.4])
    leased = random.random() < 0.3
    value_bytes = random.choice([16, 64, 400, 2000])
    session_ttl_s = random.choice([1.5, 3.0, 60.0])
    rates = {
        kind: highest * 10 ** random.uniform(-1.3, 0.0)
        for kind, highest in FAULTS.items()
        if random.random() < SHARE_OF_FAULTS
    }
    if "impostor" in rates and random.random() < 0.5:
        rates = {kind: rate for kind, rate in rates.items() if kind not in MEMBERSHIP_FAULTS}
    elif any(kind in rates for kind in MEMBERSHIP_FAULTS):
        rates.pop("impostor", None)
    voters = random.choice([1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 6, 7])
    scenario = Scenario(
        voters=voters,
        learners=min(random.choice([0, 0, 0, 1, 2]), MAX_MEMBERS - voters),
        clients=random.randint(1, 3),
        work={
            kind: weight * 5 ** random.uniform(-1, 1) for kind, weight in OPERATION_WEIGHTS.items()
        },
        stale_share=random.choice([0.0, 0.1, 0.5]),
        concurrency=random.choice([1, 1, 2, 4]),
        keys=random.choice([1, 3, 8]),
        think_s=random.choice([0.02, 0.05, 0.1]),
        value_bytes=value_bytes,
        timeout_s=random.choice([0.3, 1.0, 3.0]),
        lease_s=election_s * random.uniform(0.5, 2.0) if leased else 0.0,
        drift=LEASE_DRIFT if leased else random.choice([0.0, 0.01, 0.2]),
        jumps=not leased,
        turn_s=random.choice([0.0, 0.0, 0.0001, 0.001]),
        sync_s=random.choice([0.0001, 0.0005, 0.005]),
        weather=_draw_network_conditions(random),
        raft=RaftSettings(
            election_timeout_s=election_s,
            heartbeat_interval_s=election_s * random.choice([0.2, 0.25, 0.4]),
            max_inflight_messages=random.choice([1, 2, ADAPTIVE_WINDOW]),
            max_inflight_bytes=random.choice([1000, 8_000_000]),
            max_append_bytes=random.choice([1, 200, 2000, 1_000_000]),
            max_uncommitted_bytes=random.choice([3000, 64_000_000]),
            max_tail_bytes=random.choice([500, 5000, 8_000_000]),
            caught_up_entries=random.choice([1, 8, 64]),
            reconnect_stagger_s=random.choice([0.0, 0.004, 0.05]),
            disk_stall_s=random.choice([0.3, 1.0]),
            transfer_timeout_s=random.choice([0.3, 1.0]),
        ),
        member=MemberSettings(
            log_limit_bytes=random.choice([3_000, 10_000, 40_000, 64_000_000]),
            # Small enough that a snapshot takes a while, but not the whole run.
            snapshot_chunk_bytes=random.choice([300 + 4 * value_bytes, 128_000]),
            write_behind_s=random.choice([0.02, 0.1, 0.5]),
            session_ttl_s=session_ttl_s,
            max_pending_reads=random.choice([1, 4, 100_000, 100_000]),
            max_value_bytes=3 * value_bytes,  # for any put value and a few appends
        ),
        client=ClientSettings(
            session_ttl_s=session_ttl_s,
            max_frame_operations=random.choice([2, 128]),
            attempt_timeout_s=random.choice([0.2, 0.5, 1.0]),
            last_attempt_timeout_s=2.0,
        ),
        keep_revisions=random.choice([50, 200, 1000]),
        rates=rates,
        bends=draw_rates(random),
    )
    # Clients rarely pause for long, so a group counts as idle sooner than in production.
    idle_after_s, idle_pace = random.choice([0.02, 0.1, 1.0]), random.choice([1, 3, 5])
    head_start = random.choice([0.0, 0.1, 0.1])  # 0: votes may split
    thrift_s = random.choice([0.0, 0.1, 0.01])  # 0: the leader sends to all followers at once
    raft = replace(
        scenario.raft,
        idle_after_s=idle_after_s,
        idle_pace=idle_pace,
        head_start=head_start,
        thrift_s=thrift_s,
    )
    return replace(scenario, raft=raft)


def _draw_network_conditions(random: Random) -> NetworkConditions:
    delay_s = random.choice([0.0001, 0.0005, 0.003])
    return NetworkConditions(
        delay_s=delay_s,
        jitter_s=delay_s * random.choice([0.2, 1.0, 3.0]),
        loss=random.choice([0.0, 0.0, 0.001, 0.02]),
        duplication=random.choice([0.0, 0.0, 0.02]),
        reordering=random.choice([0.0, 0.0, 0.05]),
    )


def draw_degraded_network(random: Random, calm: NetworkConditions) -> NetworkConditions:
    """Draw bad weather: one or two properties of the links become much worse."""
    kind = random.choice(["loss", "delay", "chaos"])
    if kind == "loss":
        return replace(calm, loss=random.uniform(0.05, 0.4))
    if kind == "delay":
        return replace(calm, jitter_s=random.uniform(0.02, 0.15))
    return replace(
        calm,
        duplication=random.uniform(0.05, 0.3),
        reordering=random.uniform(0.1, 0.5),
        jitter_s=random.uniform(0.005, 0.05),
    )
