"""The names of `raycons.lab.experiments.search` in 0.4.0, to which its pickled results refer."""

from raycons.lab.checking.contract import Counterexample
from raycons.lab.checking.driver import check
from raycons.lab.checking.program import Step
from raycons.lab.checking.result import CheckResult

__all__ = ["CheckResult", "Counterexample", "Step", "check"]
