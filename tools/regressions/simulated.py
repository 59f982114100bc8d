"""Programs in virtual time. The same code always does the same work in them."""

import cProfile
import runpy
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import product
from pathlib import Path
from types import CodeType
from typing import Any

from raycons import Roles
from raycons.lab import CheckResult, Experiment, Faults, Node, check
from tools.regressions.comparison import Outcome

TICK_S = 0.05
MAX_BACKOFF = 64
SEEDS = 20
MAX_TICKS = 20_000  # of one check, so that a slow version cannot take hours
_ticks = 0


class OutOfTicks(KeyboardInterrupt):
    """Stops a check as Ctrl-C does, which leaves the result so far in the exception."""

    result: CheckResult


class Polled(Node):
    """Keeps its own deadlines, and polls them with a single timer that never stops."""

    def on_start(self) -> None:
        """Start to tick."""
        self.deadlines: dict[str, tuple[float, dict[str, Any]]] = {}
        self.ticks = 0
        super().set_timer("poll", TICK_S)
        super().on_start()

    def elapsed(self) -> float:
        """The time that deadlines refer to."""
        return self.now

    def set_timer(self, name: str, seconds: float, **fields: Any) -> None:
        """Note the deadline."""
        self.deadlines[name] = self.elapsed() + seconds, fields

    def cancel_timer(self, name: str, **fields: Any) -> None:
        """Forget the deadline."""
        self.deadlines.pop(name, None)

    def on_poll(self) -> None:
        """Call the handler of a deadline that has passed."""
        global _ticks
        if (_ticks := _ticks + 1) == MAX_TICKS:
            raise OutOfTicks
        super().set_timer("poll", TICK_S)
        for name, (deadline, fields) in self.deadlines.items():
            if deadline <= self.elapsed():
                del self.deadlines[name]
                getattr(self, f"on_{name}")(**fields)
                return


class Counted(Polled):
    """Counts ticks instead of reading the clock, as etcd does."""

    def elapsed(self) -> float:
        """The time according to the ticks."""
        return self.ticks * TICK_S

    def on_poll(self) -> None:
        """Count the tick."""
        self.ticks += 1
        super().on_poll()


class Backoff(Node):
    """Quadruples its timeout with each round that it starts, until it learns a decision."""

    backoff = 1

    def send(self, to: Any, kind: str, /, **fields: Any) -> None:
        """Notice the start of a round."""
        if kind in ("prepare", "request_vote"):
            self.backoff = min(4 * self.backoff, MAX_BACKOFF)
        super().send(to, kind, **fields)

    def set_timer(self, name: str, seconds: float, **fields: Any) -> None:
        """Lengthen the timeout."""
        super().set_timer(name, seconds * self.backoff, **fields)

    def decide(self, slot: Any, value: Any) -> None:
        """End the backoff."""
        self.backoff = 1
        super().decide(slot, value)


class RoundRobin(Node):
    """The leaders take turns, which they do in none of the examples."""

    faults = Faults(crashes=0, loss=False, duplicates=False)

    def on_start(self) -> None:
        """The first member begins."""
        if self.name == self.members[0]:
            self.on_turn(self.name, 0)

    def on_turn(self, sender: str, slot: int) -> None:
        """Lead for one slot."""
        self.announce("leader", slot)
        self.decide(slot, self.name)
        self.set_timer("handover", 0.5, slot=slot + 1)

    def on_handover(self, slot: int) -> None:
        """Pass the turn on."""
        self.announce("follower", slot)
        self.send(self.members[slot % len(self.members)], "turn", slot=slot)


STYLES = {
    "timers": (),
    "polled": (Polled,),
    "counted": (Counted,),
    "backoff": (Backoff,),
    "polled backoff": (Backoff, Polled),
}
# By file: the correct class, and its styles. To save time, only Raft and Paxos run in all of them.
EXAMPLES: dict[str, tuple[str, Iterable[str]]] = {
    "raft": ("Raft", STYLES),
    "synod": ("Synod", STYLES),
    "commit": ("TwoPhaseCommit", ["timers", "polled"]),
    "epaxos": ("EPaxos", ["timers", "counted"]),
    "gossip": ("Gossip", ["timers", "polled"]),
    "lock": ("Mutex", ["timers", "counted"]),
    "paxos": ("Paxos", ["timers", "polled"]),
    "viewstamped": ("Viewstamped", ["timers", "counted"]),
    "abd": ("ABD", ["timers"]),  # these two set no timers
    "chain": ("Chain", ["timers"]),
}
PROTOCOLS: dict[str, dict[str, Any]] = {
    "raft": {"protocol": "raft"},
    "multipaxos": {"protocol": "multipaxos"},
    "roles": {"protocol": "multipaxos", "roles": Roles()},
    "caspaxos": {"protocol": "caspaxos"},
}
REPAIRS = {"kill": "restart", "partition": "heal"}  # by fault


def programs(examples: Path) -> Iterator[tuple[str, Callable[[], Outcome]]]:
    """Each program with its name. `examples` is the folder of the example protocols."""
    for (name, options), fault in product(PROTOCOLS.items(), REPAIRS):
        yield f"experiment {name} {fault}", partial(experiment, options, fault)
    sys.path.append(str(examples))  # they import each other
    for file, (name, styles) in EXAMPLES.items():
        example = runpy.run_path(str(examples / f"{file}.py"))
        for style in styles:
            node = type(name, (*STYLES[style], example[name]), {})
            yield f"check {file} {style}", partial(checked, node, example.get("PROMISES", {}))
    yield "check turns timers", partial(checked, RoundRobin, {})


def experiment(options: dict[str, Any], fault: str) -> Outcome:
    """Clients read and write at a fixed rate, while a member fails and returns."""
    with Experiment(**options, rtt_ms=2, clients=4, rate=100, keys=4) as x:
        victim = x.members[0] if options["protocol"] == "caspaxos" else x.leader
        with cProfile.Profile() as profile:
            x.run(0.5)
            getattr(x, fault)(victim)
            x.run(0.5)
            getattr(x, REPAIRS[fault])(victim)
            x.run(1)
    work = {"messages": int(x.messages()["count"].sum()), "log entries": len(x.logs())}
    served = x.operations().query("ok and start_s > 1")
    results = {"linearizable": bool(x.check()), "serves": not served.empty}
    return Outcome(results, work | {"function calls": _calls(profile)})


def checked(node: type[Node], promises: dict[str, Any]) -> Outcome:
    """Check a correct protocol."""
    global _ticks
    _ticks = 0
    with cProfile.Profile() as profile:
        try:
            result = check(node, seeds=SEEDS, **promises)
        except OutOfTicks as stopped:
            result = stopped.result
    seeds = max(1, result.seeds)
    work = {
        "handler calls per seed": _calls(profile, "on_") // seeds,
        "function calls per seed": _calls(profile) // seeds,
    }
    # The others say what these particular seeds have or have not reached.
    remarks = [it for it in result.remarks if "seed" not in it and "in any run" not in it]
    passes = not (result.violations or result.flaws)
    return Outcome({"passes": passes, "remarks": len(remarks)}, work)


def _calls(profile: cProfile.Profile, prefix: str = "") -> int:
    """How often the Python functions whose names have this prefix were called."""
    return sum(
        each.callcount
        for each in profile.getstats()
        if isinstance(each.code, CodeType) and each.code.co_name.startswith(prefix)
    )
