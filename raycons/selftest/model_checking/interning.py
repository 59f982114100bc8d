"""Numbers for values, so that the explorer's states are small."""

from collections.abc import Hashable


class Interner[T: Hashable]:
    """Numbers values in the order in which they first appear."""

    def __init__(self) -> None:
        self.values: list[T] = []
        self._known: dict[T, int] = {}

    def intern(self, value: T) -> int:
        """The number of a value."""
        number = self._known.get(value)
        if number is None:
            number = self._known[value] = len(self.values)
            self.values.append(value)
        return number
