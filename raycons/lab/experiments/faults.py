"""The steps of an experiment: it checks each one, passes it to the back end, and records it."""

from collections.abc import Callable, Collection, Iterable
from typing import Literal, TypeGuard, cast

from raycons.arguments import (
    check_choice,
    check_int,
    check_milliseconds,
    check_seconds,
    check_share,
)
from raycons.charts.events import Event, Kind
from raycons.consensus.quorum import ReplicaId
from raycons.errors import Closed, Unavailable, Unsupported
from raycons.lab.experiments.contract import Backend, BuiltInBackend, ImpossibleStep
from raycons.lab.experiments.membership import MembershipChange
from raycons.lab.experiments.spec import ExperimentSpec, member_name
from raycons.lab.experiments.steps import Change, InjectedFault
from raycons.lab.simulation.environment.network import split
from raycons.lab.variants.links import Link, Links
from raycons.runtime.member.monitoring.trace_recorder import member_label, separate_roles
from raycons.trace.links import link_events

Member = str | int  # "m1" or 1
Members = Member | Iterable[Member] | None  # None is refused: `leader` returns it
NEWCOMER: ReplicaId = 0  # in a faulty link: each member that is added later
ALL_ROLES = "all"  # the role of each member, unless roles are separate
TRANSFER_TIMEOUTS = 10  # how many election timeouts a transfer may take after its own timeout


class ScriptedCluster:
    """A cluster whose faults the caller chooses. Each lasts until the caller undoes it."""

    def __init__(self, spec: ExperimentSpec, backend: Backend) -> None:
        self._spec = spec
        self._backend = backend
        self._ids = {member_label(id): id for id in spec.duties}
        self._labels = dict(spec.labels)
        self._separate_roles = separate_roles(spec.duties)
        self._has_leader = spec.has_leader
        self._next_id = len(self._ids) + 1
        self._faults: list[InjectedFault] = []
        self._link_events: list[Event] = []  # and slow disks and removals
        self._distances_s = dict(spec.delays_s)
        # The loss of each link, by those of its ends that the step named: steps can overlap.
        self._cuts: dict[tuple[Link, frozenset[ReplicaId]], float] = {}
        self._delays_s: dict[Link, float] = {}
        self._slow_disks: set[ReplicaId] = set()
        self._known_term = 0  # the latest with a leader, when time last passed
        self._is_closed = False

    @property
    def members(self) -> list[str]:
        """The names of all members, starting with "m1".

        With `roles`, the order is proposers, proxies, acceptors, replicas.
        """
        return list(self._ids)

    @property
    def proposers(self) -> list[str]:
        """The members that can lead, including killed ones. Without `roles`, all members."""
        return self._playing("proposer", ALL_ROLES)

    @property
    def acceptors(self) -> list[str]:
        """The members that vote, including killed ones. Without `roles`, all members."""
        return self._playing("acceptor", ALL_ROLES)

    @property
    def replicas(self) -> list[str]:
        """The members that serve clients, including killed ones. Without `roles`, all members."""
        return self._playing("replica", ALL_ROLES)

    @property
    def proxies(self) -> list[str]:
        """The proxy leaders, including killed ones. Without `roles`, there are none."""
        return self._playing("proxy")

    def _playing(self, *roles: str) -> list[str]:
        return [name for name, id in self._ids.items() if self._role(id) in roles]

    def _role(self, id: ReplicaId) -> str:
        return self._separate_roles.get(member_label(id), ALL_ROLES)

    @property
    def leader(self) -> str | None:
        """The running leader with the highest term, or None if there is none right now.

        For CASPaxos, or a `Node` that announces no leader, it is the first client's member.
        """
        id, running = self._backend.leadership().leader, self._running()
        if id not in running and running and not self._has_leader:
            id = running[0]  # the client is still looking for one
        return member_label(id) if id in running else None

    @property
    def followers(self) -> list[str]:
        """The members other than the leader that are neither killed nor paused."""
        leader = self.leader
        return [name for name in map(member_label, self._running()) if name != leader]

    # --- time -------------------------------------------------------------------------------------

    def run(self, seconds: float) -> None:
        """Run the members and clients for the given time."""
        self._run(check_seconds("seconds", seconds))

    def wait_for(self, event: Literal["election", "commit"], timeout: float = 10.0) -> None:
        """Run until the next election is won, or until the next entry is committed.

        A simulation stops before any message that follows the event has arrived.
        A `Node` commits when it decides a new slot. Raises Unavailable after `timeout` seconds.
        """
        self._check_open()
        if self._spec.node is None or event != "commit":
            self._check_has_leader("wait_for")
        backend = self._backend
        term, commit = self._known_term, backend.commit_index()
        conditions = {
            "election": lambda: backend.leadership().term > term,
            "commit": lambda: backend.commit_index() > commit,
        }
        check_choice("event", event, conditions)
        if not self._run(check_seconds("timeout", timeout), conditions[event]):
            raise Unavailable.timed_out(f"no {event} succeeded within {timeout:g} s")

    def _run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        self._check_open()
        is_met = self._backend.run(seconds, until)
        self._known_term = max(self._known_term, self._backend.leadership().term)
        return is_met

    # --- processes --------------------------------------------------------------------------------

    def kill(self, *members: Members, lose_writes: int = 0) -> None:
        """Kill these members, as with `kill -9`. They stay down until `restart`.

        With `lose_writes`, each disk also loses that many of its last synced writes, but none from
        before the member's last start. This is only available in a simulation.
        """
        lost = check_int("lose_writes", lose_writes)
        ids = self._select("kill", members, self._others(self._backend.down))
        note = f", losing {lost} synced write{'s' * (lost > 1)}" if lost else ""
        self._apply("kill", ids, lambda id: self._backend.kill(id, lost), note)

    def restart(self, *members: Members) -> None:
        """Start killed members from their disks; by default, all whose Ray node is alive."""
        down = [id for id in self._others(self._backend.lost) if id in self._backend.down]
        if members or down:
            ids = self._select("restart", members or down, down)
            self._apply("restart", ids, self._backend.restart)

    def pause(self, *members: Members) -> None:
        """Freeze these members until `resume`, as with SIGSTOP. Their connections stay open."""
        ids = self._select("pause", members, self._running())
        self._apply("pause", ids, self._backend.pause)

    def resume(self, *members: Members) -> None:
        """Unfreeze paused members; by default, all of them."""
        paused = sorted(self._backend.paused)
        if members or paused:
            ids = self._select("resume", members or paused, paused)
            self._apply("resume", ids, self._backend.resume)

    def slow_disk(self, *members: Members, ms: float) -> None:
        """Add `ms` to each sync of these members, until `heal`. It replaces an earlier value."""
        ms = check_milliseconds("ms", ms)
        ids = self._select("slow the disk of", members)
        self._slow_disks.update(ids)
        note = f" by {ms:g} ms"
        self._apply(
            "slow disk", ids, lambda id: self._backend.slow_disk(id, ms / 1e3), note, ms / 1e3
        )
        self._note_disks(ids, f"{ms:g} ms slower" if ms else "")

    def _note_disks(self, ids: Iterable[ReplicaId], fault: str) -> None:
        at_s = self._faults[-1].start_s
        self._link_events += [Event(at_s, name, Kind.DISK, fault) for name in _member_names(ids)]

    def _apply(
        self,
        action: str,
        ids: list[ReplicaId],
        step: Callable[[ReplicaId], float],
        note: str = "",
        amount: float = 0.0,
    ) -> None:
        change = Change(action, _member_names(ids), amount=amount)
        self._record(min([step(id) for id in ids]), change, _describe(change) + note)

    # --- links ------------------------------------------------------------------------------------

    def cut(
        self, member: Members, other: Members, *, one_way: bool = False, loss: float = 1.0
    ) -> None:
        """Drop all messages between two members, or only those from the first to the second.

        With `loss` below 1, each message is dropped with that probability. Clients are unaffected.
        """
        loss = check_share("loss", loss)
        links, change = self._between("cut", member, other, one_way, loss)
        self._cuts |= {(link, frozenset(link)): loss for link in links}
        note = "" if loss == 1 else f" with {_describe_loss(loss)}"
        self._update_links(change, _describe(change) + note)

    def partition(self, *members: Members) -> None:
        """Cut these members off from the others, but not from each other.

        For more than two sides, pass a list for each: `partition(["m1", "m2"], ["m3"])`.
        A client with a location stays on its member's side. Other clients reach all sides.
        """
        has_lists = any(is_list(each) for each in members)
        sides = [
            self._select("partition", [side]) for side in (members if has_lists else [members])
        ]
        named = frozenset(self._select("partition", sides))  # which refuses overlaps
        links = [link for side in sides for link in split(side, self._others(side))]
        if not links:
            raise ImpossibleStep("cannot partition all members: none would be on the other side")
        links += split(named, [NEWCOMER])
        self._cuts |= {(link, named.intersection(link)): 1.0 for link in links}
        change = Change("partition", _member_names(id for side in sides for id in side))
        self._update_links(change, f"partition {' | '.join(map(_names, sides))}")

    def delay(
        self, member: Members, other: Members = (), *, ms: float, one_way: bool = False
    ) -> None:
        """Delay each message between two members by `ms`, on top of half of `rtt_ms`.

        Without `other`, this applies to all links of the member. With `one_way`, it applies only
        to the messages that the member sends. It replaces an earlier delay of the same link.
        """
        ms = check_milliseconds("ms", ms)
        later: list[Link] = []
        if isinstance(other, tuple) and not other:
            member = self._select("delay", [member])
            other = self._others(member)
            later = [link for link in split(member, [NEWCOMER]) if link[0] or not one_way]
        links, change = self._between("delay", member, other, one_way, ms / 1e3)
        self._delays_s |= dict.fromkeys(links + later, ms / 1e3)
        self._update_links(change, f"{_describe(change)} by {ms:g} ms")

    def heal(self, *members: Members) -> None:
        """Undo all cuts, partitions, delays and slow disks, or those that named these members.

        Messages in flight keep their delay, and later ones on the same link arrive after them.
        """
        ids = self._select("heal", members or self.members)
        if not members:
            ids = list(range(1, self._next_id))  # a removed member can still have clients
        cuts = {cut: loss for cut, loss in self._cuts.items() if cut[1].isdisjoint(ids)}
        delays_s = {link: s for link, s in self._delays_s.items() if {*link}.isdisjoint(ids)}
        disks = self._slow_disks.intersection(ids)
        if disks or (cuts, delays_s) != (self._cuts, self._delays_s):
            for id in disks:
                self._backend.slow_disk(id, 0.0)
            self._slow_disks -= disks
            self._cuts, self._delays_s = cuts, delays_s
            self._update_links(Change("heal", _member_names(ids) if members else ()))
            self._note_disks(sorted(disks), "")
        elif members:
            raise ImpossibleStep(
                f"cannot heal {_names(ids)}: not named in a cut, partition, delay or slow disk"
            )

    def _between(
        self, action: str, member: Members, other: Members, one_way: bool, amount: float
    ) -> tuple[list[Link], Change]:
        senders, receivers = self._select(action, [member]), self._select(action, [other])
        self._select(action, [senders, receivers])  # which refuses overlaps
        links = [link for link in split(senders, receivers) if link[0] in senders or not one_way]
        return links, Change(
            action, _member_names(senders), _member_names(receivers), bool(one_way), amount
        )

    def _update_links(self, change: Change, text: str = "") -> None:
        self._record(self._send_links(), change, text)

    def _send_links(self) -> float:
        delays_s = dict(self._distances_s)
        for link, delay_s in self._delays_s.items():
            if NEWCOMER not in link:
                delays_s[link] = delays_s.get(link, 0.0) + delay_s
        worst_last = sorted((link, loss) for (link, _), loss in self._cuts.items())
        losses = {link: loss for link, loss in worst_last if loss and NEWCOMER not in link}
        cut = frozenset(link for link, loss in losses.items() if loss == 1)
        flaky = {link: loss for link, loss in losses.items() if loss < 1}
        at_s = self._backend.set_links(Links(delays_s, cut, flaky, self._spec.jitter_s))
        added_s = {link: s for link, s in self._delays_s.items() if s and NEWCOMER not in link}
        faulty = {
            (member_label(a), member_label(b)): _describe_link(
                losses.get((a, b), 0.0), added_s.get((a, b), 0.0)
            )
            for a, b in losses | added_s
        }
        self._link_events += link_events(self._link_events, at_s, faulty)
        return at_s

    # --- membership -------------------------------------------------------------------------------

    def add(self, *, near: Member | None = None, timeout: float = 60.0) -> str:
        """Start a new member, run until it has caught up and votes, and return its name.

        It shares the location of the member `near`. By default, it is `rtt_ms` away from all
        others, or next to m1 if that is a table.

        Raises Unavailable after `timeout` seconds. If the new member is in `members` by then, it
        may still join, and you can `remove` it.
        """
        backend, id = self._resizable("add"), self._next_id
        neighbor = None if near is None else self._id("add a member near", near)
        name, start_s = member_label(id), backend.now
        change = MembershipChange(backend, f"add {name}", check_seconds("timeout", timeout))
        change.reserve(id)
        self._place(id, neighbor)
        self._next_id += 1
        joiner = backend.create(id)
        self._ids[name] = id
        try:
            change.add(joiner)
        finally:
            self._record(start_s, Change("add", (name,)))
        self._run(0.0)
        return name

    def _place(self, id: ReplicaId, neighbor: ReplicaId | None) -> None:
        """Give a new member its distances, and its part in the current faults."""

        def renamed(link: Link, old: ReplicaId) -> Link:
            return id if link[0] == old else link[0], id if link[1] == old else link[1]

        if neighbor is None and self._spec.uniform_delay_s is not None:
            links = split([id], range(1, id))
            self._distances_s |= dict.fromkeys(links, self._spec.uniform_delay_s)
        else:
            old = neighbor or 1
            self._distances_s |= {renamed(link, old): s for link, s in self._distances_s.items()}
            if old in self._labels:
                self._labels[id] = self._labels[old]
        self._delays_s |= {renamed(link, NEWCOMER): s for link, s in self._delays_s.items()}
        self._cuts |= {
            (renamed(link, NEWCOMER), named): loss for (link, named), loss in self._cuts.items()
        }
        self._send_links()

    def remove(self, member: Member | None, *, timeout: float = 60.0) -> None:
        """Remove a member, run until the change is committed, and stop the member for good.

        Raises Unavailable after `timeout` seconds. Call it again to finish the removal.
        """
        backend, id = self._resizable("remove"), self._id("remove", member)
        name, start_s = member_label(id), backend.now
        step = Change("remove", (name,))
        change = MembershipChange(backend, f"remove {name}", check_seconds("timeout", timeout))
        try:
            change.remove(id)
        except Unavailable:
            self._record(start_s, step)
            raise
        if id not in backend.down:
            backend.kill(id)
        del self._ids[name]
        self._link_events.append(Event(backend.now, name, Kind.CRASHED, "removed"))
        self._record(start_s, step)
        self._run(0.0)

    def _resizable(self, action: str) -> BuiltInBackend:
        backend = self._built_in(action)
        if self._spec.settings.roles is not None:
            raise ImpossibleStep(f"cannot {action} a member: each role has a fixed number of them")
        return backend

    # --- leadership -------------------------------------------------------------------------------

    def transfer(self, to: Member) -> None:
        """Transfer leadership to a member, and run until it becomes the leader.

        Raises Unavailable if it does not become the leader, for example behind a partition.
        """
        successor, *more = self._select_proposers("transfer to", [to])
        if more:
            raise ImpossibleStep(f"cannot transfer to {to!r}: expected one member")
        backend, name = self._built_in("transfer"), member_label(successor)
        start_s, has_begun = backend.now, False

        def leads() -> bool:
            nonlocal has_begun
            leader = backend.leadership().leader
            if leader not in (0, successor) and not has_begun:  # a new leader may refuse at first
                has_begun = backend.request_transfer(leader, successor)
            return leader == successor

        raft = self._spec.settings.raft
        timeout_s = raft.transfer_timeout_s + TRANSFER_TIMEOUTS * raft.election_timeout_s
        has_succeeded = self._run(timeout_s, leads)
        if has_begun:
            self._record(start_s, Change("transfer to", (name,)))
        if not has_succeeded:
            raise Unavailable.timed_out(f"{name} did not become the leader within {timeout_s:g} s")

    def _begin_transfer(self, to: Member) -> None:
        """Only ask the leader to hand over, so that no time passes."""
        [successor] = self._select_proposers("transfer to", [to])
        leader = self._backend.leadership().leader
        if not (leader and self._built_in("transfer").request_transfer(leader, successor)):
            raise ImpossibleStep(f"cannot transfer to {to}: no leader is ready to hand over")

    def time_out(self, *members: Members) -> None:
        """Expire these members' election timers now. Only available in a simulation.

        For a split vote, use `pre_vote=False`: the pre-vote lets one of them go first.
        """
        ids = self._select_proposers("time out", members)
        self._record(
            self._built_in("time_out").time_out(ids), Change("time out", _member_names(ids))
        )

    # --- checking and recording -------------------------------------------------------------------

    def _running(self) -> list[ReplicaId]:
        return self._others({*self._backend.down, *self._backend.paused})

    def _others(self, ids: Collection[ReplicaId]) -> list[ReplicaId]:
        return [id for id in self._ids.values() if id not in ids]

    def _select(
        self, action: str, members: Iterable[object], allowed: Collection[ReplicaId] | None = None
    ) -> list[ReplicaId]:
        """The ids of the members of a step. Raises BadArgument, before anything has changed."""
        self._check_open()
        ids = [self._id(action, member) for member in _flatten(members)]
        if not ids:
            raise ImpossibleStep(f"there is no member to {action}")
        for id in ids:
            if ids.count(id) > 1:
                raise ImpossibleStep(f"cannot {action} {member_label(id)}: it is named twice")
            if allowed is not None and id not in allowed:
                states = dict.fromkeys(self._backend.paused, "paused")
                states |= dict.fromkeys(self._backend.down, "down")
                states |= dict.fromkeys(self._backend.lost, "on a Ray node that has died")
                state = states.get(id, "running")
                raise ImpossibleStep(f"cannot {action} {member_label(id)}: it is {state}")
        return ids

    def _select_proposers(self, action: str, members: Iterable[object]) -> list[ReplicaId]:
        self._built_in(f"{action} a member")
        self._check_has_leader(action)
        ids = self._select(action, members, self._running())
        for id in ids:
            if (role := self._role(id)) not in ("proposer", ALL_ROLES):
                raise ImpossibleStep(f"cannot {action} {member_label(id)}: its role is {role}")
        return ids

    def _id(self, action: str, member: object) -> ReplicaId:
        name = member_name(member, self._labels)
        if name not in self._ids:
            hint = (
                '. If there is no leader yet, call wait_for("election")' if member is None else ""
            )
            raise ImpossibleStep(
                f"cannot {action} {member!r}: expected one of {', '.join(self._ids)}{hint}"
            )
        return self._ids[name]

    def _built_in(self, action: str) -> BuiltInBackend:
        self._check_open()
        if self._spec.node is not None:
            raise Unsupported(
                f"{action}: {self._spec.name} is a Node, so its members are fixed, and only its "
                "own handlers choose a leader"
            )
        return cast(BuiltInBackend, self._backend)

    def _check_has_leader(self, action: str) -> None:
        self._check_open()
        if not self._has_leader and self._spec.node is not None:
            raise Unsupported(f'{action}: {self._spec.name} never calls announce("leader", term)')
        if not self._has_leader:
            raise Unsupported(f"{action}: CASPaxos has no leader, no elections and no log")

    def _check_open(self) -> None:
        if self._is_closed:
            raise Closed("this experiment has ended; only its results are available")

    def _record(self, start_s: float, change: Change, text: str = "") -> None:
        text = text or _describe(change)
        self._faults.append(InjectedFault(start_s, self._backend.now, text, change))


def is_list(value: object) -> TypeGuard[Iterable[object]]:
    """Whether an argument stands for several members."""
    return isinstance(value, Iterable) and not isinstance(value, str | bytes)


def _flatten(members: Iterable[object]) -> list[object]:
    return [one for each in members for one in (_flatten(each) if is_list(each) else [each])]


def _describe(change: Change) -> str:
    text = f"{change.action} {', '.join(change.members)}".rstrip()
    arrow = "→" if change.one_way else "↔"
    return f"{text} {arrow} {', '.join(change.others)}" if change.others else text


def _describe_loss(loss: float) -> str:
    return "cut" if loss == 1 else f"{100 * loss:g}% loss"


def _describe_link(loss: float, delay_s: float) -> str:
    faults = [_describe_loss(loss)] if loss else []
    if delay_s and loss < 1:
        faults.append(f"{1e3 * delay_s:g} ms delay")
    return " and ".join(faults)


def _member_names(ids: Iterable[ReplicaId]) -> tuple[str, ...]:
    return tuple(map(member_label, ids))


def _names(ids: Iterable[ReplicaId]) -> str:
    return ", ".join(map(member_label, ids))
