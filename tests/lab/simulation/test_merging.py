"""Two sides that both accept writes: what the merge keeps, and what each side loses."""

from itertools import permutations

from raycons.lab.simulation.merging import SEATS, Office, simulate_merging
from raycons.lab.simulation.world import World

NEVER = (99.0, 99.0)


def shown(office: Office) -> tuple[object, ...]:
    return office.sold, office.added, office.removed, office.notice


def test_both_sides_are_equal_afterwards() -> None:
    for cut_s in ((2.5, 8.5), NEVER):
        east, west, _ = simulate_merging(cut_s)
        assert shown(east) == shown(west)


def test_the_partition_costs_a_limit_and_a_removal_and_the_clock_a_write() -> None:
    east, _, log = simulate_merging()
    assert sum(east.sold.values()) > SEATS
    assert sum("sold out" not in line for line in log) == sum(east.sold.values())
    assert east.guests == ["Ada"]
    assert east.notice[2] == "doors open at seven"  # though it was cancelled a second later


def test_without_a_partition_the_limit_holds() -> None:
    east, _, _ = simulate_merging(NEVER)
    assert sum(east.sold.values()) == SEATS


def test_the_order_of_merges_does_not_matter() -> None:
    def offices() -> list[Office]:
        world = World(1)
        made = [Office(world, name) for name in "abc"]
        made[0].invite("Ada")
        made[1].merge(made[0])
        made[1].strike("Ada")
        made[2].invite("Ada")
        for office, text in zip(made, ("one", "two", "three"), strict=True):
            office.sell()
            office.write(text)
        return made

    results = []
    for order in permutations(range(3)):
        made = offices()
        whole = Office(World(1), "all")
        for number in (*order, *order):  # twice: repeated messages change nothing
            whole.merge(made[number])
        results.append(shown(whole))
    assert all(result == results[0] for result in results)
    assert results[0][0] == {"all": 0, "a": 1, "b": 1, "c": 1}
