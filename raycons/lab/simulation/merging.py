"""The other choice of CAP: both sides of a partition accept writes, and merge them afterwards.

A hall has ten seats. Two box offices sell them, keep the guest list, and write today's notice. Each
answers at once from its own state. While they are connected, they exchange their states every
second. `merge` gives the same result in any order and any number of times, so both end up equal
(conflict-free replicated data types; Shapiro and others, 2011). But each merge has its price:

    a counter           no sale is lost, but nobody can keep a limit: more seats are sold than exist
    a set               an addition wins over a removal on the other side: removed guests return
    last writer wins    one of two notices is lost without an error, and a wrong clock decides which
"""

from raycons.lab.simulation.world import World

SEATS = 10


class Office:
    """One side. `ahead_s` is the error of its clock."""

    def __init__(self, world: World, name: str, ahead_s: float = 0.0) -> None:
        self.world, self.name, self.ahead_s = world, name, ahead_s
        self.sold = {name: 0}  # by each office; only the office itself raises its number
        self.added: set[tuple[str, str, float]] = set()  # guests; each addition is unique
        self.removed: set[tuple[str, str, float]] = set()  # the additions that were taken back
        self.notice = (0.0, name, "")  # when it was written, by the clock of its writer

    def sell(self) -> bool:
        """Sell a seat, if there is one left as far as this office knows."""
        free = sum(self.sold.values()) < SEATS
        self.sold[self.name] += free
        return free

    def invite(self, guest: str) -> None:
        """Add a guest to the list."""
        self.added.add((guest, self.name, self.world.now))

    def strike(self, guest: str) -> None:
        """Remove a guest: all additions that this office has seen."""
        self.removed |= {addition for addition in self.added if addition[0] == guest}

    def write(self, text: str) -> None:
        """Replace the notice."""
        self.notice = (self.world.now + self.ahead_s, self.name, text)

    @property
    def guests(self) -> list[str]:
        """The guest list."""
        return sorted({guest for guest, *_ in self.added - self.removed})

    def merge(self, other: Office) -> None:
        """Take over what the other office knows."""
        for name, count in other.sold.items():
            self.sold[name] = max(self.sold.get(name, 0), count)
        self.added |= other.added
        self.removed |= other.removed
        self.notice = max(self.notice, other.notice)


def simulate_merging(cut_s: tuple[float, float] = (2.5, 8.5)) -> tuple[Office, Office, list[str]]:
    """Simulate one evening in which the offices are cut off from each other for a while.

    Returns the final state of both offices, and their responses.
    """
    world, log = World(1), list[str]()
    east, west = Office(world, "east"), Office(world, "west", ahead_s=2.0)

    def exchange(_: object) -> None:
        if not cut_s[0] <= world.now < cut_s[1]:
            east.merge(west)
            west.merge(east)
        world.after(1.0, exchange)

    def sell(office: Office) -> None:
        log.append(f"{world.now:4.1f} s  {office.name}: {'sold' if office.sell() else 'sold out'}")
        world.after(1.0, sell, office)

    world.at(0.1, exchange)
    world.at(0.3, sell, east)
    world.at(0.6, sell, west)
    world.at(1.0, lambda _: east.invite("Ada"))
    world.at(4.0, lambda _: east.strike("Ada"))
    world.at(5.0, lambda _: west.invite("Ada"))  # for west she is on the list already
    world.at(6.0, lambda _: west.write("doors open at seven"))
    world.at(7.0, lambda _: east.write("cancelled"))
    world.run(until=10.0)
    return east, west, log
