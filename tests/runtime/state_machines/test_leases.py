"""Leases and claims: one test for each rule, and a comparison with a simple model."""

from collections import Counter
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.commands import (
    CompareAndSwap,
    Delete,
    Failed,
    FailureCode,
    Put,
    PutDone,
    Range,
    Results,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    ClaimsListed,
    ClaimState,
    ExpireDue,
    FencedWrite,
    GrantLease,
    Increment,
    Incremented,
    LeaseGranted,
    LeasesRenewed,
    ListClaims,
    PutAttached,
    Release,
    RenewLeases,
    Revoked,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResult, AnyResults, Replies

from .dict_state import DictState, rows

SECOND_US = 1_000_000
TTL_US = 10 * SECOND_US


class Group:
    """A machine fed like a group's, with a clock that tests move."""

    def __init__(self, limits: KeyValueSettings | None = None) -> None:
        self.state = DictState()
        self.limits = limits
        self.restart()
        self.index = 0
        self.now_us = 5

    def do(self, operation: AnyOperation, version: int = VERSION) -> AnyResult:
        answer = self.apply(msgspec.msgpack.encode((operation,)), version)
        (result,) = msgspec.msgpack.decode(answer, type=AnyResults)
        return result

    def lease(self, ttl_us: int = TTL_US) -> int:
        granted = self.do(GrantLease(ttl_us))
        assert isinstance(granted, LeaseGranted)
        return granted.lease

    def token(self, lease: int, number: int = 1, name: bytes = b"lock") -> int:
        """Of a claim that is made now or was made before; 0 while it waits."""
        claimed = self.do(Claim(lease, number, name))
        assert isinstance(claimed, ClaimState)
        return claimed.token

    def get(self, key: bytes) -> bytes | None:
        answer = self.machine.query(msgspec.msgpack.encode((Range(key),)))
        (found,) = msgspec.msgpack.decode(answer, type=Results)
        return found.pairs[0].value if found.pairs else None  # type: ignore[union-attr]

    def pass_time(self, by_us: int) -> None:
        """Let time go by, and do what a leader would then propose."""
        self.now_us += by_us
        while (body := self.machine.due_command(self.now_us)) is not None:
            self.apply(body)

    def apply(self, body: bytes, version: int = VERSION) -> bytes:
        self.index += 1
        return self.machine.apply(Command(self.index, 1, self.now_us, version, body))

    def restart(self) -> None:
        self.machine = KeyValueMachine(self.state, self.limits)
        self.machine.load()


@pytest.fixture
def group() -> Group:
    return Group()


def test_a_lock_goes_from_one_to_the_next_with_rising_tokens(group: Group) -> None:
    first, second, third = (group.lease() for _ in range(3))
    token = group.token(first)
    assert token > 0
    assert group.do(Claim(second, 1, b"lock")) == ClaimState(0, True)
    assert group.do(Claim(third, 1, b"lock")) == ClaimState(0, True)
    assert group.do(Release(first, 1)) == Revoked(token + 1, True)
    assert group.token(second) == token + 1
    assert group.token(third) == 0


def test_an_ended_lease_gives_its_lock_to_a_living_waiter_in_the_same_entry(group: Group) -> None:
    holder, dead, waiter = (group.lease() for _ in range(3))
    token = group.token(holder)
    group.token(dead)
    group.token(waiter)
    group.do(RevokeLease(dead))
    assert isinstance(group.do(RevokeLease(holder)), Revoked)
    assert group.token(waiter) == token + 1
    refused = group.do(Claim(dead, 2, b"lock"))
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.LEASE_ENDED


def test_a_release_names_the_claim_not_the_lock(group: Group) -> None:
    first, second = group.lease(), group.lease()
    group.token(first)
    group.token(second)
    group.do(Release(first, 1))
    held = group.token(second)
    assert group.do(Release(first, 1)) == Revoked(held, False)  # sent again, late
    assert group.token(second) == held


def test_a_claim_that_comes_after_its_release_is_never_made(group: Group) -> None:
    lease, other = group.lease(), group.lease()
    group.do(Release(lease, 1))
    assert group.do(Claim(lease, 1, b"lock")) == ClaimState(0, False)
    assert group.token(other) > 0


def test_a_copy_of_a_claim_that_comes_after_its_release_makes_it_not_again(group: Group) -> None:
    lease = group.lease()
    assert group.token(lease)
    assert group.do(Release(lease, 1)) == Revoked(1, True)
    assert group.do(Claim(lease, 1, b"lock")) == ClaimState(0, False)
    assert group.do(Release(lease, 2, settled=3, late=False)) == Revoked(1, False)
    stored = [row for _, key, row in rows(group.state) if key.startswith(b"\x06")]
    assert [msgspec.msgpack.decode(row)[-1] for row in stored] == [[1]]


def test_claims_that_end_together_hand_on_alike_after_a_restart() -> None:
    told = []
    for restarted in (False, True):
        group = Group()
        first, second = group.lease(), group.lease()
        for name in (b"a", b"b"):
            group.token(second, 1 if name == b"a" else 2, name)
        # The claim on "a" is made first and granted last.
        group.do(Claim(first, 1, b"a", at_most_us=SECOND_US))
        group.do(Claim(first, 2, b"b", at_most_us=SECOND_US))
        for number, name in enumerate((b"a", b"b"), 3):
            group.do(Claim(second, number, name))
        group.do(Release(second, 2))
        group.do(Release(second, 1))
        if restarted:
            group.restart()
        group.pass_time(2 * SECOND_US)
        told.append([group.token(second, number) for number in (3, 4)])
    assert told[0] == told[1]


def test_only_replicated_time_and_no_later_renewal_end_a_lease(group: Group) -> None:
    lease = group.lease()
    group.token(lease)
    group.now_us += TTL_US + 1
    proposed = group.machine.due_command(group.now_us)
    assert proposed is not None
    assert group.do(RenewLeases((lease, 77))) == LeasesRenewed(
        (77,)
    )  # it overtakes the proposal in the log
    assert group.do(msgspec.msgpack.decode(proposed, type=tuple[ExpireDue])[0]) == Revoked(1, False)
    assert group.do(RenewLeases((lease,))) == LeasesRenewed(())
    group.pass_time(TTL_US + 1)
    assert group.do(RenewLeases((lease,))) == LeasesRenewed((lease,))


def test_a_death_that_a_renewal_disproves_ends_nothing(group: Group) -> None:
    lease = group.lease()
    group.do(RenewLeases((lease,)))
    assert group.do(RevokeLease(lease, renewals=0)) == Revoked(0, False)
    assert group.do(RevokeLease(lease, renewals=1)) == Revoked(0, True)


def test_keys_end_with_their_lease_all_at_one_revision(group: Group) -> None:
    lease = group.lease()
    for key in (b"a", b"b", b"c"):
        group.do(PutAttached(Put(key, b"up"), lease))
    group.do(Put(b"b", b"stays"))  # set again, without the lease
    group.do(Delete(b"c"))
    group.do(Put(b"c", b"new"))
    revision = group.machine.revision
    assert group.do(RevokeLease(lease)) == Revoked(revision + 1, True)
    assert [group.get(key) for key in (b"a", b"b", b"c")] == [None, b"stays", b"new"]


def test_a_key_ends_after_its_own_time_unless_it_is_set_again(group: Group) -> None:
    for key in (b"page", b"kept", b"moved"):
        group.do(PutAttached(Put(key, b"1"), ttl_us=SECOND_US))
    group.do(Txn((), (Put(b"kept", b"2"),), ()))
    group.do(PutAttached(Put(b"moved", b"2"), ttl_us=2 * SECOND_US))
    group.pass_time(SECOND_US + 1)
    assert [group.get(key) for key in (b"page", b"kept", b"moved")] == [None, b"2", b"2"]
    group.pass_time(SECOND_US)
    assert [group.get(key) for key in (b"kept", b"moved")] == [b"2", None]


def test_expired_keys_are_deleted_at_the_pace_at_which_the_disks_have_room(group: Group) -> None:
    room_bytes = 0

    def may_delete(size_bytes: int) -> bool:
        nonlocal room_bytes
        fits = size_bytes <= room_bytes
        room_bytes -= size_bytes if fits else 0
        return fits

    group.machine = KeyValueMachine(group.state, may_delete=may_delete)
    group.machine.load()
    keys = b"a", b"b", b"c"
    for key in keys:
        group.do(PutAttached(Put(key, bytes(100)), ttl_us=SECOND_US))
    lease, waiter = group.lease(SECOND_US), group.lease()
    group.token(lease)
    group.pass_time(SECOND_US + 1)
    assert group.token(waiter) > 0  # the lock need not wait for room
    assert None not in map(group.get, keys)
    room_bytes = 250
    proposed = group.machine.due_command(group.now_us)
    assert proposed is not None
    group.do(Put(b"b", b"new"))  # it overtakes the proposal in the log
    group.machine.apply(Command(99, 1, group.now_us, 2, proposed))
    assert [group.get(key) for key in keys] == [None, b"new", bytes(100)]
    room_bytes = 100
    group.pass_time(1)
    assert [group.get(key) for key in keys] == [None, b"new", None]


def test_a_write_that_depends_on_a_lost_lock_is_refused_whole(group: Group) -> None:
    lease, next_one = group.lease(), group.lease()
    group.token(lease)
    group.token(next_one)
    held = FencedWrite(((lease, 1),), Put(b"index", b"new"))
    assert isinstance(group.do(held), PutDone)
    group.do(Release(lease, 1))
    for operation in (
        Put(b"index", b"old"),
        Delete(b"index"),
        CompareAndSwap(b"index", b"new", b"old"),
    ):
        refused = group.do(FencedWrite(((lease, 1),), operation))
        assert isinstance(refused, Failed)
        assert refused.reason is FailureCode.NOT_HELD
    waiting = group.do(FencedWrite(((next_one, 1), (lease, 1)), Put(b"index", b"old")))
    assert isinstance(waiting, Failed)
    assert group.get(b"index") == b"new"


def test_readers_do_not_starve_a_writer(group: Group) -> None:
    reader, writer, late = (group.lease() for _ in range(3))
    assert group.do(Claim(reader, 1, b"table", 1, 100)).token  # type: ignore[union-attr]
    assert group.do(Claim(writer, 1, b"table", 100, 100)) == ClaimState(0, True)
    assert group.do(Claim(late, 1, b"table", 1, 100)) == ClaimState(0, True)
    group.do(Release(writer, 1))  # it gives up, and holds up nobody behind it
    assert group.do(Claim(late, 1, b"table", 1, 100)).token  # type: ignore[union-attr]


def test_a_stuck_holder_loses_the_lock_and_keeps_its_lease(group: Group) -> None:
    stuck, waiter = group.lease(TTL_US * 9), group.lease(TTL_US * 9)
    group.do(Claim(stuck, 1, b"lock", at_most_us=SECOND_US))
    group.token(waiter)
    group.pass_time(SECOND_US + 1)
    assert group.token(waiter)
    assert group.do(RenewLeases((stuck,))) == LeasesRenewed(())


def test_a_capacity_is_fixed_while_anybody_claims_the_name(group: Group) -> None:
    lease = group.lease()
    group.do(Claim(lease, 1, b"llm", 1, 10))
    refused = group.do(Claim(lease, 2, b"llm", 1, 3))
    assert isinstance(refused, Failed)
    assert (refused.reason, refused.bound) == (FailureCode.CAPACITY, 10)
    group.do(Release(lease, 1))
    assert group.do(Claim(lease, 3, b"llm", 1, 3)).token  # type: ignore[union-attr]


def test_a_claim_without_waiting_is_not_queued(group: Group) -> None:
    first, second = group.lease(), group.lease()
    group.token(first)
    assert group.do(Claim(second, 1, b"lock", waits=False)) == ClaimState(0, False)
    group.do(Release(first, 1))
    assert group.do(Claim(second, 2, b"lock", waits=False)).token  # type: ignore[union-attr]


def test_a_counter_counts(group: Group) -> None:
    assert group.do(Increment(b"n", 3)) == Incremented(1, 3)
    assert group.do(Increment(b"n", -5)) == Incremented(2, -2)
    assert group.get(b"n") == b"-2"
    for held in (b"1_0", b" 1", b"", b"x", b"9" * 18, "٣".encode()):
        group.do(Put(b"n", held))
        answer = group.do(Increment(b"n", 1))
        if held:
            assert isinstance(answer, Failed)
            assert answer.reason is FailureCode.NOT_A_NUMBER
        assert group.get(b"n") == (held or b"1")


def test_the_holder_and_the_waiters_of_a_lock_are_listed_in_order(group: Group) -> None:
    leases = []
    for owner in (b"ann", b"bob"):
        granted = group.do(GrantLease(TTL_US, owner))
        assert isinstance(granted, LeaseGranted)
        leases.append(granted.lease)
        group.do(Claim(granted.lease, 1, b"lock/a"))
        group.do(Claim(granted.lease, 2, b"other"))
        group.now_us += SECOND_US
    group.do(RenewLeases((leases[0],)))
    answer = group.machine.query(msgspec.msgpack.encode((ListClaims(b"lock/"),)))
    ((time_us, claims),) = [
        (reply.time_us, reply.claims)
        for reply in msgspec.msgpack.decode(answer, type=Replies)
        if isinstance(reply, ClaimsListed)
    ]
    assert [(claim.owner, claim.token > 0) for claim in claims] == [(b"ann", True), (b"bob", False)]
    assert [time_us - claim.since_us for claim in claims] == [2 * SECOND_US, SECOND_US]


@pytest.mark.parametrize(
    "operation",
    [
        GrantLease(0),
        GrantLease(1, b"x" * 2000),
        Claim(0, 1, b""),
        Claim(0, 1, b"a", 2, 1),
        Claim(0, 1, b"a", 0, 1),
        Claim(0, 1, b"a", at_most_us=-1),
        PutAttached(Put(b"a", b"")),
        PutAttached(Put(b"a", b""), 0, -1),
        PutAttached(Put(b"", b""), 0, 1),
    ],
)
def test_what_no_client_should_send_changes_nothing(group: Group, operation: AnyOperation) -> None:
    lease = group.lease()
    if isinstance(operation, Claim):
        operation = msgspec.structs.replace(operation, lease=lease)
    before = rows(group.state)
    refused = group.do(operation)
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.INVALID
    assert rows(group.state) == before


def test_an_entry_of_the_first_format_is_read_as_the_first_release_read_it(group: Group) -> None:
    refused = group.do(GrantLease(TTL_US), version=1)
    assert isinstance(refused, Failed)
    assert refused.message == "these bytes are no operations"
    assert not rows(group.state)


# --- against a model that keeps one list ----------------------------------------------------------

NAMES = {b"lock": 1, b"pool": 3}
leases = st.integers(0, 3)  # of all that were ever made, the latest so many
numbers = st.integers(1, 9)


class AgainstOneList(RuleBasedStateMachine):
    """All claims in one list, in order; whoever fits, with all before it, holds."""

    limits = KeyValueSettings()

    def __init__(self) -> None:
        super().__init__()
        self.group = Group(self.limits)
        self.made = [self.group.lease() for _ in range(3)]
        self.ttls_us = dict.fromkeys(self.made, TTL_US)
        self.ends = dict.fromkeys(self.made, self.group.now_us + TTL_US)
        self.claims: list[tuple[int, int, bytes, int]] = []
        self.gone: set[tuple[int, int]] = set()
        self.granted: dict[tuple[int, int], int] = {}

    def pick(self, place: int) -> int:
        return self.made[-1 - place % len(self.made)]

    @rule(ttl=st.integers(5, 20))
    def grant(self, ttl: int) -> None:
        self.made.append(self.group.lease(ttl * SECOND_US))
        self.ttls_us[self.made[-1]] = ttl * SECOND_US
        self.ends[self.made[-1]] = self.group.now_us + ttl * SECOND_US

    @rule(place=leases)
    def renew(self, place: int) -> None:
        lease = self.pick(place)
        assert self.group.do(RenewLeases((lease,))) == LeasesRenewed(
            () if lease in self.ends else (lease,)
        )
        if lease in self.ends:
            self.ends[lease] = self.group.now_us + self.ttls_us[lease]
            self.group.do(
                RevokeLease(lease, renewals=0)
            )  # a death that was seen before the renewal

    @rule(
        place=leases, number=numbers, name=st.sampled_from(sorted(NAMES)), units=st.integers(1, 3)
    )
    def claim(self, place: int, number: int, name: bytes, units: int) -> None:
        lease = self.pick(place)
        units = min(units, NAMES[name])
        answer = self.group.do(Claim(lease, number, name, units, NAMES[name]))
        if lease not in self.ends:
            assert isinstance(answer, Failed)
        elif (lease, number) in self.gone:
            assert answer == ClaimState(0, False)
        elif not any(claim[:2] == (lease, number) for claim in self.claims):
            self.claims.append((lease, number, name, units))

    @rule(place=leases, number=numbers)
    def release(self, place: int, number: int) -> None:
        lease = self.pick(place)
        answer = self.group.do(Release(lease, number))
        left = [claim for claim in self.claims if claim[:2] != (lease, number)]
        assert isinstance(answer, Revoked)
        assert answer.ended == (len(left) < len(self.claims))
        self.gone.add((lease, number))
        self.claims = left

    @rule(place=leases)
    def end(self, place: int) -> None:
        lease = self.pick(place)
        self.group.do(RevokeLease(lease))
        self.forget({lease})

    @rule(by=st.integers(1, 3))
    def pass_time(self, by: int) -> None:
        self.group.pass_time(by * SECOND_US)
        self.forget({lease for lease, ends in self.ends.items() if ends < self.group.now_us})

    @rule()
    def restart(self) -> None:
        self.group.restart()

    def forget(self, ended: set[int]) -> None:
        for lease in ended:
            self.ends.pop(lease, None)
        self.claims = [claim for claim in self.claims if claim[0] not in ended]

    @invariant()
    def the_first_of_each_name_hold_it_and_nobody_else(self) -> None:
        taken: Counter[bytes] = Counter()
        closed: set[bytes] = set()
        granted = {}
        claims = self.group.machine._leases.claims
        for lease, number, name, units in self.claims:
            held = claims.get((lease, number))
            assert held is not None
            if name not in closed and taken[name] + units <= NAMES[name]:
                taken[name] += units
                if not held.token:
                    assert claims.abandoned_on(name, 1)
                    continue
                granted[lease, number] = held.token
            else:
                closed.add(name)
                assert not held.token
        for id, token in granted.items():
            assert self.granted.get(id, token) == token, "a token never changes"
        new = [token for id, token in granted.items() if id not in self.granted]
        assert all(token > max(self.granted.values(), default=0) for token in new)
        assert len({*granted.values()}) == len(granted)
        self.granted.update(granted)


AgainstOneList.TestCase.settings = settings(
    max_examples=80, stateful_step_count=40, derandomize=True
)


@pytest.mark.slow
class TestAgainstOneList(AgainstOneList.TestCase):  # type: ignore[misc,valid-type]
    """With claims that end with their lease."""


@pytest.mark.slow
class TestWithAbandonedClaims(AgainstOneList.TestCase):  # type: ignore[misc,valid-type]
    """With claims that end some time after their lease."""

    def setUp(self) -> None:
        patched = patch.object(AgainstOneList, "limits", KeyValueSettings(short_lease=1))
        patched.start()
        self.addCleanup(patched.stop)
        super().setUp()


@pytest.mark.parametrize("with_leases", [False, True])
def test_large_values_expire_in_commands_of_bounded_size(group: Group, with_leases: bool) -> None:
    keys, value = [b"key %d" % number for number in range(100)], bytes(200_000)
    for key in keys:
        ends = {"lease": group.lease()} if with_leases else {"ttl_us": TTL_US}
        group.do(PutAttached(Put(key, value), **ends))
    group.now_us += TTL_US + 1
    left = []
    while (body := group.machine.due_command(group.now_us)) is not None:
        group.apply(body)
        left.append(sum(group.get(key) is not None for key in keys))
    assert left == [58, 16, 0]  # 42 values reach 8 MiB
