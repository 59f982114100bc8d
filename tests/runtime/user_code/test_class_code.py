"""An edited class is distinguished from one that is merely defined again."""

import subprocess
import sys
from typing import Any

import cloudpickle
import pytest

from raycons.runtime.user_code.class_code import ClassCode, class_code, note_statement

SOURCE = '''
import functools, time, uuid, attrs

class Parent:
    def base(self):
        return 10

@noted
class Fees(Parent):
    """Prices."""
    RATE = 3
    STARTED, TOKEN = time.time(), uuid.uuid4().hex

    def fee(self, amount=100, now=time.time()):
        """The fee."""
        if amount in {"a", "b", "c", "d"}:
            time.sleep(1)
            amount += 1
        return [each * 2 for each in (amount,)]

    @property
    def total(self):
        return 20

@attrs.frozen
class Frozen:
    number: int
'''


def noted(kind: type) -> type:
    note_statement(kind)
    return kind


def defined(source: str, file: str = "fees.py", **names: Any) -> type:
    space = {"__name__": "__main__", "noted": noted, **names}
    exec(compile(source, file, "exec"), space)
    return space["Fees"]  # type: ignore[no-any-return]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("each * 2", "each * 4"),
        ("RATE = 3", "RATE = 4"),
        ("amount=100", "amount=200"),
        ("return 10", "return 11"),
        ("return 20", "return 21"),
        ("def total", "def sum"),
        ("            amount += 1", "        amount += 1"),
    ],
)
def test_an_edit_is_found(old: str, new: str) -> None:
    edited = defined(SOURCE.replace(old, new))
    assert class_code(edited).differs_from(class_code(defined(SOURCE)))


def test_a_class_that_is_defined_again_has_not_changed() -> None:
    first = class_code(defined(SOURCE))
    assert first.statement
    cell = SOURCE.replace("functools, time,", "functools,").replace("The fee.", "Other words.")
    cell = cell.replace("Prices.", "Fees.").replace("    RATE", "\n\n    # a comment\n    RATE")
    assert class_code(defined(cell, "<cell 2>", time=sys.modules["time"])) == first
    assert not ClassCode(first.methods, "").differs_from(first)


@pytest.mark.usefixtures("processes")
def test_a_class_has_the_same_digests_in_another_process() -> None:
    program = (
        "import pickle, sys\n"
        "from raycons.runtime.user_code.class_code import *\n"
        "noted = lambda kind: note_statement(kind) or kind\n"
        f"{SOURCE}\nsent = pickle.load(sys.stdin.buffer)\n"
        "print(*class_code(Fees), class_code(Frozen).methods, class_code(sent).methods)"
    )
    fees, frozen = defined(SOURCE), defined(SOURCE + "Fees = Frozen")
    command, sent = [sys.executable, "-c", program], cloudpickle.dumps(fees)
    found = subprocess.check_output(command, input=sent, env={"PYTHONHASHSEED": "1"})
    code = class_code(fees)
    assert found.decode().split() == [*code, class_code(frozen).methods, code.methods]
