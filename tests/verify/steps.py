"""A clock that counts the steps of a search, so that a limit does not depend on the machine."""

from raycons.verify.search import CLOCK_CHECK_INTERVAL

STEPS_A_SECOND = 100_000


class StepClock:
    """A clock for `check`, which reads it every `CLOCK_CHECK_INTERVAL` steps."""

    def __init__(self) -> None:
        self.count = 0

    def __call__(self) -> float:
        """The time, in seconds."""
        self.count += CLOCK_CHECK_INTERVAL
        return self.seconds(self.count)

    @staticmethod
    def seconds(steps: int) -> float:
        """How long so many steps take."""
        return steps / STEPS_A_SECOND
