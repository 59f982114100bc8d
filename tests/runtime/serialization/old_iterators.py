"""Iterators that Python 3.11 pickled. To write the file again, run this one with that Python."""

import itertools
import operator
import pickle
from pathlib import Path
from typing import Any

FILE = Path(__file__).with_suffix(".pickle")
STEPS = (0, 1, 2, 4, 60)
EXPRESSIONS = """
count(5)
count(0.5, 0.25)
cycle("abc")
cycle("")
repeat("a")
repeat("a", 9)
chain("ab", "", "cde")
chain.from_iterable(["ab", "cd"])
islice("abcdefghijk", 1, 10, 2)
islice(count(), 2, None, 3)
islice(cycle("abc"), 7)
accumulate([0, 1, 2, 3])
accumulate([1, 2, 3], mul, initial=7)
accumulate([None, None, 1, 2], slice)
product("aab", "cd")
permutations("abcd", 2)
permutations("aab")
combinations("abcd", 2)
combinations_with_replacement("abc", 2)
tee(range(200))[0]
zip(*tee(range(200)))
groupby("aabbcaade")
groupby([1, -1, 2, 3, -3], abs)
next(groupby("aaaaab"))[1]
zip_longest("ab", "cdefg")
zip_longest("ab", "cdefg", fillvalue=0)
compress("abcd", [1, 0, 1, 1])
dropwhile(bool, [1, 0, 2, 3])
takewhile(bool, [1, 2, 0, 3])
filterfalse(None, [0, 1, 0, 0])
starmap(pow, [(1, 2), (3, 4)])
""".strip().splitlines()


def advanced(expression: str, steps: int) -> Any:
    iterator = eval(expression, {**vars(itertools), "mul": operator.mul})
    for _ in range(steps):
        next(iterator, None)
    return iterator


def stored(expression: str, steps: int) -> bytes:
    """The pickle of `(advanced(expression, steps), {})`, which is also the data of a snapshot."""
    return pickle.loads(FILE.read_bytes())[expression, steps]  # type: ignore[no-any-return]


if __name__ == "__main__":
    cases = itertools.product(EXPRESSIONS, STEPS)
    FILE.write_bytes(pickle.dumps({at: pickle.dumps((advanced(*at), {}), 5) for at in cases}))
