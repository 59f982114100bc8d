"""Terms and ballots as values in a table, which sort in the order of the protocol."""

import re


class BallotText(str):
    """A ballot such as "12.2". It equals that string, but is ordered by its numbers.

    >>> BallotText("9.1") < "12.2" < BallotText("12.10"), BallotText("9.1") == "9.1"
    (True, True)
    """

    __slots__ = ()

    def __lt__(self, other: object) -> bool:
        return _key(self) < _key(other) if isinstance(other, str) else NotImplemented

    def __le__(self, other: object) -> bool:
        return _key(self) <= _key(other) if isinstance(other, str) else NotImplemented

    def __gt__(self, other: object) -> bool:
        return _key(self) > _key(other) if isinstance(other, str) else NotImplemented

    def __ge__(self, other: object) -> bool:
        return _key(self) >= _key(other) if isinstance(other, str) else NotImplemented


def term_value(term: str) -> int | BallotText:
    """A term of Raft as a number; a ballot stays text.

    >>> term_value("7"), term_value("2.3")
    (7, '2.3')
    """
    return int(term) if term.isdigit() else BallotText(term)


def _key(text: str) -> list[str | int]:
    parts = re.split(r"(\d+)", text)  # every second part is a number
    return [int(part) if place % 2 else part for place, part in enumerate(parts)]
