"""The faults that a protocol must withstand."""

from dataclasses import dataclass, fields
from typing import Literal

from raycons.arguments import check_int, check_number
from raycons.errors import BadArgument
from raycons.util.numeric import real_number


@dataclass(frozen=True, kw_only=True, repr=False)
class Faults:
    """The fault model of a `Node`. Set it as `faults` in the class body, or pass it to `check`.

    In every model, messages and timers can be arbitrarily late until the faults end.

    >>> Faults(loss=False, duplicates=False, crashes=1).describe()
    'messages are delayed and reordered; up to 1 crash; no clock drift'
    """

    loss: bool = True
    """If False, a partition only delays messages, and they wait for a crashed member's restart."""
    duplicates: bool = True
    """If False, a message arrives at most once."""
    reordering: bool = True
    """If False, the messages from one member to another arrive in the order they were sent."""
    crashes: int | None = None
    """The most crashes in a run, including those of members that stay down. None: no limit."""
    drift: float = 0.0
    """Each member's clock and timers run at a constant rate from `1 - drift` to `1 + drift`."""
    tolerates: int | Literal["minority"] | None = None
    """How many members may stay down while the others must make progress.

    With None, `check` tries one, and only remarks on the outcome.
    """
    partial_sends: bool | None = None
    """If True, a member that stays down may lose its last messages on each link, as with TCP.

    It only matters with `loss=False`. With None, `check` tries it, and only remarks on the outcome.
    """

    def __post_init__(self) -> None:
        for name in ("loss", "duplicates", "reordering"):
            vars(self)[name] = check_switch(name, getattr(self, name))
        if self.partial_sends is not None:
            vars(self)["partial_sends"] = check_switch("partial_sends", self.partial_sends)
        if self.crashes is not None:
            vars(self)["crashes"] = check_int("crashes", self.crashes)
        drift = check_number("drift", self.drift, "0 or more and below 1, such as 0.05", below=1)
        vars(self)["drift"] = drift
        down = 1 if self.tolerates == "minority" else None
        if self.tolerates not in (None, "minority"):
            down = check_int("tolerates", self.tolerates, hint='or pass "minority"')
            vars(self)["tolerates"] = down
        if down and self.crashes is not None and self.crashes < down:
            raise BadArgument(
                f"tolerates={self.tolerates!r} needs more than crashes={self.crashes}, because a "
                "member that stays down has crashed"
            )

    def max_down(self, members: int) -> int:
        """@private How many of so many members `check` keeps down at most."""
        down = (members - 1) // 2 if self.tolerates == "minority" else self.tolerates
        crashes = members if self.crashes is None else self.crashes
        return min(1 if down is None else down, members - 1, crashes)

    def describe(self) -> str:
        """The model in plain words."""
        kinds = {"lost": self.loss, "duplicated": self.duplicates, "reordered": self.reordering}
        *first, last = "delayed", *(word for word, happens in kinds.items() if happens)
        crashes = {None: "any number of crashes", 0: "no crashes", 1: "up to 1 crash"}
        parts = [
            f"messages are {', '.join(first) + ' and' if first else 'only'} {last}",
            crashes.get(self.crashes, f"up to {self.crashes} crashes"),
            f"clocks drift by up to {100 * self.drift:g}%" if self.drift else "no clock drift",
        ]
        if self.tolerates:
            down = "a minority" if self.tolerates == "minority" else self.tolerates
            parts.append(f"{down} of the members may stay down")
        if self.partial_sends:
            parts.append("a member that stays down may lose its last messages")
        return "; ".join(parts)

    def __repr__(self) -> str:
        changed = (it.name for it in fields(self) if getattr(self, it.name) != it.default)
        return f"Faults({', '.join(f'{name}={getattr(self, name)!r}' for name in changed)})"


def check_switch(name: str, value: object) -> bool:
    """Return a truth value, which may be NumPy's, as a `bool`. Raises BadArgument."""
    if real_number(value) is not None or value not in (True, False):
        raise BadArgument(f"{name}={value!r}: expected True or False")
    return bool(value)
