"""Scenarios in which mutants have an effect: drawn ones, with some values set.

Each function changes a drawn scenario, so seeds still differ in the other values. The unchanged
product must not violate an invariant in any of them.
"""

from collections.abc import Callable

from msgspec.structs import replace

from raycons.config import Roles
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.processes.read_levels import ReadLevelShares
from raycons.lab.simulation.scenario import LEASE_DRIFT, Scenario, with_separate_roles

ScenarioModifier = Callable[[Scenario], Scenario]


def as_drawn(drawn: Scenario) -> Scenario:
    """The unchanged scenario."""
    return drawn


def stale_leaders(drawn: Scenario) -> Scenario:
    """Leaders that are often deposed without noticing, while clients read and write one key."""
    return replace(
        drawn,
        voters=3,
        clients=3,
        concurrency=2,
        keys=1,
        think_s=0.02,
        drift=0.0,
        jumps=False,
        lease_s=0.0,
        weather=NetworkConditions(),
        rates={"tear": 1.0},
    )


def uncommitted_tails(drawn: Scenario) -> Scenario:
    """Deposed leaders that append entries which never commit, followed by restarts of all."""
    return replace(
        stale_leaders(drawn),
        voters=5,
        concurrency=4,
        think_s=0.1,
        rates={"tear": 1.0, "partition": 1.0, "crash": 1.0, "crash-all": 0.4},
    )


def duplicated_small_appends(drawn: Scenario) -> Scenario:
    """Followers that receive entries which they already have, one or two at a time."""
    return replace(
        drawn,
        voters=3,
        concurrency=4,
        think_s=0.02,
        sync_s=0.005,
        weather=NetworkConditions(
            delay_s=0.003, jitter_s=0.003, loss=0.05, duplication=0.2, reordering=0.2
        ),
        raft=replace(drawn.raft, max_append_bytes=200, max_inflight_messages=8),
        rates={"reset": 3.0, "partition": 0.5, "clog": 1.0},
    )


def dueling_candidates(drawn: Scenario) -> Scenario:
    """Several candidates in a term, whose messages are delayed, duplicated and reordered."""
    return replace(
        drawn,
        voters=5,
        weather=NetworkConditions(delay_s=0.003, jitter_s=0.05, duplication=0.3, reordering=0.3),
        rates={"transfer": 3.0, "reset": 2.0, "crash": 0.5, "partition": 0.5, "tear": 0.5},
    )


def reelected_leaders(drawn: Scenario) -> Scenario:
    """Leaders that are elected again while answers to their earlier messages are in flight."""
    return replace(
        drawn,
        voters=3,
        learners=0,
        weather=NetworkConditions(
            delay_s=0.003,
            jitter_s=0.2 * drawn.raft.election_timeout_s,
            duplication=0.2,
            reordering=0.3,
        ),
        rates={"transfer": 4.0, "clog": 1.0, "partition": 0.5},
    )


def long_leases(drawn: Scenario) -> Scenario:
    """Often deposed leaders with leases twice as long as the election timeout."""
    return replace(stale_leaders(drawn), lease_s=2 * drawn.raft.election_timeout_s)


def leased_with_delays(drawn: Scenario) -> Scenario:
    """Long leases, and late answers because of a slow network or a paused leader."""
    return replace(
        long_leases(drawn),
        weather=NetworkConditions(delay_s=0.001, jitter_s=0.05),
        rates={"pause": 2.0, "partition": 1.0, "tear": 0.5},
    )


def leased_with_drift(drawn: Scenario) -> Scenario:
    """Long leases, and clocks that differ as much as the margin allows."""
    return replace(
        stale_leaders(drawn),
        lease_s=4 * drawn.raft.election_timeout_s,
        drift=LEASE_DRIFT,
        rates={"tear": 1.0, "clock": 0.5, "pause": 1.0},
    )


def leased_with_transfers(drawn: Scenario) -> Scenario:
    """Long leases, and transfers of leadership while messages are delayed."""
    return replace(
        stale_leaders(drawn),
        lease_s=8 * drawn.raft.election_timeout_s,
        think_s=0.005,
        concurrency=4,
        weather=NetworkConditions(delay_s=0.003, jitter_s=0.05),
        rates={"transfer": 3.0, "tear": 0.3, "partition": 0.5},
    )


def leased_with_crashes(drawn: Scenario) -> Scenario:
    """Long leases, and leaders that are paused while their followers restart."""
    return replace(
        stale_leaders(drawn),
        lease_s=8 * drawn.raft.election_timeout_s,
        rates={"tear": 0.5, "crash": 0.5, "doze": 0.5},
    )


def leased_on_slow_disks(drawn: Scenario) -> Scenario:
    """Leases that begin before a new leader's first entry is on the disks."""
    return replace(long_leases(drawn), sync_s=0.02, rates={"tear": 1.0, "slow-disk": 1.0})


def membership_churn(drawn: Scenario) -> Scenario:
    """Frequent changes of members, with crashes and partitions."""
    return replace(
        drawn,
        voters=min(drawn.voters, 3),
        rates={"membership": 2.0, "crash": 0.5, "partition": 0.4, "reset": 0.5, "transfer": 0.3},
    )


def leased_with_flexible_quorums(drawn: Scenario) -> Scenario:
    """Leaders with leases, and quorums of different sizes for the two phases."""
    return replace(long_leases(drawn), voters=5, learners=0, quorums="flexible")


def churn_with_flexible_quorums(drawn: Scenario) -> Scenario:
    """Frequent changes of members, and quorums of different sizes for the two phases."""
    return replace(membership_churn(drawn), voters=3, quorums="flexible")


def many_learners(drawn: Scenario) -> Scenario:
    """More learners than voters, and deposed leaders that are connected only to learners."""
    return replace(
        stale_leaders(drawn),
        voters=3,
        learners=4,
        stale_share=0.0,
        rates={"tear": 1.0, "partition": 1.0, "crash": 0.3},
    )


def learners_with_short_leases(drawn: Scenario) -> Scenario:
    """The same, with leases that end before a leader steps down."""
    return replace(many_learners(drawn), lease_s=0.5 * drawn.raft.election_timeout_s)


def growing_groups(drawn: Scenario) -> Scenario:
    """Groups of one or two voters with many changes and crashes, and a slow network."""
    return replace(
        drawn,
        voters=min(drawn.voters, 2),
        weather=NetworkConditions(delay_s=0.01, jitter_s=0.05, loss=0.05),
        rates={"membership": 3.0, "crash": 1.0, "crash-all": 0.3},
    )


def small_logs(drawn: Scenario) -> Scenario:
    """Logs so short that a restarted replica needs a snapshot, in several pieces."""
    return replace(
        drawn,
        voters=3,
        raft=replace(drawn.raft, max_tail_bytes=500),
        member=replace(
            drawn.member, log_limit_bytes=3000, snapshot_chunk_bytes=300 + 4 * drawn.value_bytes
        ),
        rates={"crash": 0.6, "partition": 0.6, "reset": 0.5, "pause": 0.5},
    )


def uncommitted_tails_and_small_logs(drawn: Scenario) -> Scenario:
    """Deposed leaders that receive a snapshot, and have uncommitted entries after its last one."""
    return replace(
        uncommitted_tails(drawn),
        raft=replace(drawn.raft, max_tail_bytes=500),
        member=replace(drawn.member, log_limit_bytes=3000),
    )


def small_logs_on_a_lossy_network(drawn: Scenario) -> Scenario:
    """Snapshots whose pieces are lost, duplicated and reordered."""
    return replace(
        small_logs(drawn),
        weather=NetworkConditions(loss=0.1, duplication=0.2, reordering=0.2, jitter_s=0.02),
    )


def frequent_snapshots(drawn: Scenario) -> Scenario:
    """Unnecessary snapshots, late pieces of earlier ones, and entries that are applied late."""
    return replace(
        small_logs(drawn),
        weather=NetworkConditions(
            delay_s=0.001,
            jitter_s=0.2 * drawn.raft.election_timeout_s,
            duplication=0.3,
            reordering=0.3,
        ),
        bends={"early-snapshot": 0.1, "early-compaction": 0.5, "late-apply": 0.8},
    )


def small_logs_on_slow_disks(drawn: Scenario) -> Scenario:
    """Snapshots that arrive while writes or entries are waiting."""
    return replace(
        small_logs(drawn),
        sync_s=0.02,
        turn_s=0.01,
        rates={"crash": 1.0, "crash-all": 0.2, "slow-disk": 1.5, "partition": 1.0},
    )


def duplicated_messages(drawn: Scenario) -> Scenario:
    """A network that duplicates and reorders messages, and many elections."""
    return replace(
        drawn,
        voters=max(drawn.voters, 3),
        weather=NetworkConditions(duplication=0.3, reordering=0.3, jitter_s=0.02),
        rates={"crash": 0.8, "partition": 0.6, "reset": 0.5},
    )


def lagging_states(drawn: Scenario) -> Scenario:
    """Entries that are applied late, while clients read what they have just written."""
    return replace(
        duplicated_messages(drawn),
        clients=3,
        concurrency=4,
        keys=1,
        think_s=0.02,
        stale_share=0.0,
        bends={"late-apply": 0.8},
    )


def leaders_cut_off_from_clients(drawn: Scenario) -> Scenario:
    """Clients that must read through followers, whose requests and answers are duplicated."""
    return replace(
        duplicated_messages(drawn),
        clients=3,
        concurrency=4,
        think_s=0.02,
        stale_share=0.0,
        rates={"shun": 1.5, "reset": 0.5, "partition": 0.3},
    )


def slow_disks(drawn: Scenario) -> Scenario:
    """Slow disks, and leaders that change during writes."""
    return replace(
        drawn,
        voters=3,
        sync_s=0.02,
        think_s=0.02,
        rates={"slow-disk": 1.0, "stalled-disk": 1.0, "partition": 1.0, "tear": 0.5},
    )


def short_sessions(drawn: Scenario) -> Scenario:
    """Sessions that expire while their clients still retry."""
    ttl_s = 1.0
    return replace(
        drawn,
        timeout_s=6.0,
        member=replace(drawn.member, session_ttl_s=ttl_s),
        client=replace(drawn.client, session_ttl_s=ttl_s),
        rates={"partition": 2.0, "tear": 0.5, "pause": 1.0, "weather": 0.5},
    )


def frequent_discovery(drawn: Scenario) -> Scenario:
    """Impatient clients and slow elections, so that clients search while members are down."""
    return replace(
        drawn,
        voters=5,
        learners=0,
        timeout_s=3.0,
        weather=NetworkConditions(),
        raft=replace(drawn.raft, election_timeout_s=0.4, heartbeat_interval_s=0.1),
        client=replace(drawn.client, attempt_timeout_s=0.1),
        rates={"crash": 1.0, "pause": 1.0},
    )


def frequent_crashes(drawn: Scenario) -> Scenario:
    """Frequent power failures of one or all members, with slow disks that lose writes."""
    return replace(
        drawn,
        sync_s=0.02,
        think_s=0.02,
        member=replace(drawn.member, log_limit_bytes=3000),
        rates={"crash": 2.0, "crash-all": 0.3, "slow-disk": 0.5, "stalled-disk": 1.0},
    )


def with_impostors(drawn: Scenario) -> Scenario:
    """Members that are sometimes down while an impostor uses their id."""
    return replace(
        drawn,
        voters=3,
        learners=0,
        concurrency=2,
        think_s=0.05,
        rates={"impostor": 1.0, "crash": 1.0, "partition": 0.2},
    )


def session_readers(drawn: Scenario) -> Scenario:
    """Clients that read at any member, and change to another one when connections drop."""
    return replace(
        drawn,
        voters=3,
        learners=0,
        clients=3,
        concurrency=1,
        keys=1,
        think_s=0.02,
        stale_share=0.0,
        levels=ReadLevelShares(session_share=0.7, limited_share=0.1, max_lag_s=0.05),
        rates={"reset": 2.0, "partition": 1.0, "clog": 1.0},
    )


def new_readers(drawn: Scenario) -> Scenario:
    """Clients that start often, so that only `max_lag` keeps their first reads from old states."""
    return replace(
        session_readers(drawn),
        clients=6,
        think_s=0.01,
        drift=0.0,
        work={"get": 0.7, "put": 0.3},
        timeout_s=1.0,
        levels=ReadLevelShares(session_share=0.0, limited_share=0.9, max_lag_s=0.005),
        rates={"client-crash": 5.0},
    )


def new_readers_far_away(drawn: Scenario) -> Scenario:
    """The same, with links that often take longer than the limit."""
    return replace(
        new_readers(drawn), weather=NetworkConditions(), rates={"client-crash": 5.0, "clog": 8.0}
    )


def new_readers_during_snapshots(drawn: Scenario) -> Scenario:
    """The same, at members that restart and receive snapshots in many small pieces."""
    world = new_readers(drawn)
    return replace(
        world,
        keys=8,
        value_bytes=16,
        weather=NetworkConditions(delay_s=0.002),
        raft=replace(drawn.raft, max_tail_bytes=500),
        member=replace(
            drawn.member, log_limit_bytes=3000, snapshot_chunk_bytes=100, max_value_bytes=48
        ),
        rates={"client-crash": 5.0, "crash": 1.0, "partition": 0.5},
    )


def separate_roles(drawn: Scenario) -> Scenario:
    """Separate roles: acceptors and proxy leaders crash, disks are slow, and leaders change."""
    busy = replace(
        drawn,
        clients=3,
        concurrency=4,
        think_s=0.02,
        sync_s=0.005,
        weather=NetworkConditions(delay_s=0.0005, jitter_s=0.003, loss=0.02),
        rates={"crash": 1.0, "partition": 1.0, "tear": 0.5, "reset": 1.0, "slow-disk": 0.5},
    )
    return with_separate_roles(busy, Roles(proposers=2, proxies=2, acceptors=3, replicas=3))


def separate_roles_with_flexible_quorums(drawn: Scenario) -> Scenario:
    """Separate roles without proxies, and quorums of different sizes for the two phases."""
    return with_separate_roles(separate_roles(drawn), Roles(acceptors=5, proxies=0), "flexible")


def separate_roles_with_a_grid(drawn: Scenario) -> Scenario:
    """Separate roles, whose acceptors form a grid."""
    return with_separate_roles(separate_roles(drawn), Roles(acceptors=6), "grid")


def separate_roles_with_small_logs(drawn: Scenario) -> Scenario:
    """Separate roles, with short logs and replicas that are down for a while."""
    member = replace(
        drawn.member, log_limit_bytes=3_000, write_behind_s=0.02, max_value_bytes=3 * 400
    )
    return replace(separate_roles(drawn), member=member, value_bytes=400)


def separate_roles_with_failing_leaders(drawn: Scenario) -> Scenario:
    """Separate roles, whose leaders fail in a row while they change the members."""
    rates = {"leader-failures": 5.0, "membership": 0.05}
    return replace(separate_roles(drawn), rates=rates, window=20, concurrency=1, think_s=0.1)
