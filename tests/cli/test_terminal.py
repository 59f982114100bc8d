"""Data never commands the terminal: its control characters are shown escaped."""

import io
import json
import logging
import os
import sys
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest

from raycons.cli import actors, clusters, keyvalue, locks, main, output, transactions
from raycons.cli.tools import proofs
from raycons.errors import RayconsError
from raycons.features.durable_actors.listing import DurableActorInfo
from raycons.features.kv.watch import Change
from raycons.features.locks.claimants import Claimant
from raycons.features.transactions.listing import DatabaseInfo
from raycons.lab.chaos.proofs import Proof
from raycons.runtime.cluster.listing import ClusterSummary

# Clear the screen in two ways (the second is one character, a C1 control), write backwards, go to
# the beginning of the line, and a byte that is not UTF-8.
EVIL = "\x1b[2J\x9b2J\u202e\rx\x7f\U000e0001" + os.fsdecode(b"\xe9")
SHOWN = r"\x1b[2J\x9b2J\u202e\rx\x7f\U000e0001"

REPORTS: list[tuple[Any, Callable[[], Any]]] = [
    (EVIL, lambda: EVIL),
    (
        keyvalue.RangeResult(1, 1, False, [keyvalue.EntryJson(EVIL, 1, 1, 1, EVIL)]),
        lambda: keyvalue._table(
            keyvalue.RangeResult(1, 1, False, [keyvalue.EntryJson(EVIL, 1, 1, 1, EVIL)])
        ),
    ),
    (
        Claimant("lock", EVIL, 1, 1.0, "host", 1, EVIL, 1, 1)._asdict(),
        lambda: locks._table([Claimant("lock", EVIL, 1, 1.0, "host", 1, EVIL, 1, 1)]),
    ),
    (
        DurableActorInfo(EVIL, EVIL, True, "host", 1, 1, 1)._asdict(),
        lambda: actors._table([DurableActorInfo(EVIL, EVIL, True, "host", 1, 1, 1)]),
    ),
    (
        [],
        lambda: transactions._tables(
            [transactions.TransactionJson("1", 1.0, "none yet", (EVIL,))],
            [DatabaseInfo(EVIL, EVIL, EVIL)],
        ),
    ),
    (
        [],
        lambda: clusters._clusters_table(
            [ClusterSummary(name="prod", state="elsewhere", replicas=1, holder=EVIL)]
        ),
    ),
    ([], lambda: proofs.proof_table([Proof("it holds", False, EVIL)])),
]


@pytest.mark.parametrize(("report", "table"), REPORTS)
def test_tables_and_json_show_control_characters_escaped(
    report: Any,
    table: Callable[[], Any],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(output.stdout, "width", output.MAX_WIDTH)  # whatever COLUMNS says
    output.emit(report, "table", table)
    shown = capsys.readouterr().out
    assert shown.replace("\n", "").isprintable()
    assert SHOWN in shown
    output.emit(report, "json", table)
    line = capsys.readouterr().out
    assert line.removesuffix("\n").isprintable()
    assert json.loads(line) == msgspec.to_builtins(report)


def test_a_change_is_one_line_without_control_characters() -> None:
    change = Change(b"\x1b[2J", b"\xc2\x9b\n", 7, 7, 1, last=True)
    assert keyvalue.format_change(keyvalue.change_json(change)) == r"7  \x1b[2J = \x9b\n"


def test_a_value_keeps_its_bytes_only_outside_of_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    screen = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
    monkeypatch.setattr("sys.stdout", screen)
    value = b"rate:\t10\n\x1b[2J\xff"
    keyvalue._write(value)
    assert screen.buffer.getvalue() == value  # type: ignore[attr-defined]
    monkeypatch.setattr(screen, "isatty", lambda: True)
    keyvalue._write(value)
    assert screen.buffer.getvalue() == value + b"rate:\t10\n\\x1b[2J\\xff\n"  # type: ignore[attr-defined]


def test_messages_show_control_characters_escaped(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    @click.command()
    def status() -> None:
        warnings.warn(f"note {EVIL}", stacklevel=1)
        logging.getLogger("raycons.test").warning("log %s", EVIL)
        raise RayconsError(f"error {EVIL}")

    monkeypatch.setattr(main.LazyGroup, "get_command", lambda *_: status)
    monkeypatch.setattr(logging.getLogger(), "handlers", [])  # as outside of pytest
    monkeypatch.setattr(sys, "excepthook", None)
    with pytest.raises(SystemExit):
        main.main(["status"])
    with pytest.raises(SystemExit):
        main.main(["status", f"--{EVIL}"])
    sys.excepthook(KeyError, RayconsError(f"trace {EVIL}"), None)
    told = capsys.readouterr().err
    assert told.replace("\n", "").isprintable()
    for what in ("note ", "log ", "error ", "--", "trace "):
        assert what + SHOWN.partition(r"\r")[0] in told  # an error has one line


def test_a_history_from_elsewhere_is_shown_escaped(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "\x1b[2J"
    read = {"client": 1, "op": "get", "key": "k", "call": 1, "return": 2, "out": "\x9b2J"}
    file.write_text(json.dumps(read))
    assert main.run(["check", str(file), "--format", "json"]) == 1
    assert main.run(["check", str(file)]) == 1
    file.write_text("{")
    assert main.run(["check", str(file)]) == 3
    told = capsys.readouterr()
    assert (told.out + told.err).replace("\n", "").isprintable()
    assert r"\x1b[2J: line 1" in told.err
