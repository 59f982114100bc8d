"""Records histories of operations, and checks whether they are linearizable.

    from raycons.verify import Recorder, check, read_history

    with Recorder("history.jsonl") as recorder:
        kv = recorder.wrap(cluster.kv())
        ...                                   # use it from any thread or task
    assert check(read_history("history.jsonl")).answer == "linearizable"

recorder        `Recorder`, which writes a program's operations to a file
recorded        the key-value handles that report to it
history         the format of a history
json_input      reads the histories of other tools

checker         `check`
models/         the specifications that a history is checked against
search          searches for an order of operations that explains the results
order           the real-time order of operations
unknowns        tracks the operations of unknown outcome during the search
dancing_links   a list that supports backtracking in constant time
window          refutes a history from its last operations, if the search is hard
causes          selects the operations that explain a violation
violation       describes them
explanation     explains a violation in a terminal
picture         draws a violation as SVG or HTML
"""

from raycons.verify.checker import Verdict, check
from raycons.verify.history import Operation, encoded, read_history
from raycons.verify.models import IMPOSSIBLE, Model
from raycons.verify.recorder import Recorder
from raycons.verify.violation import Violation

__all__ = [
    "IMPOSSIBLE",
    "Model",
    "Operation",
    "Recorder",
    "Verdict",
    "Violation",
    "check",
    "encoded",
    "read_history",
]
