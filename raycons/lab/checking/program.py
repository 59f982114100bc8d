"""The steps of an experiment as data, and as the Python code that takes them."""

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from raycons.consensus.quorum import Flexible, Grid, Weighted
from raycons.lab.variants.links import one_way_delays, table_labels, table_size

LEADER, FOLLOWERS = "x.leader", "x.followers"  # evaluated at the time of the step


class Step(NamedTuple):
    """A call of a method of `Experiment`."""

    method: str
    arguments: tuple[Any, ...] = ()
    options: Mapping[str, Any] = {}

    def __str__(self) -> str:
        return f"x.{self.method}({_source(self.arguments, self.options)})"


def format_program(protocol: object, options: Mapping[str, Any], steps: Sequence[Step]) -> str:
    """The code that starts an experiment, takes the steps, and prints the verdict."""
    start = f"x = raycons.lab.Experiment({_source([protocol], options)})"
    return "\n".join(["import raycons", start, *map(str, steps), "print(x.check())"])


def _source(arguments: Sequence[Any], options: Mapping[str, Any]) -> str:
    """The arguments of a call as Python code.

    >>> from raycons import RaftSettings
    >>> _source([LEADER, "m2"], {"raft": RaftSettings(head_start=0)})
    'x.leader, "m2", raft=raycons.RaftSettings(head_start=0)'
    """
    named = (f"{name}={_literal(value)}" for name, value in options.items())
    return ", ".join([*map(_literal, arguments), *named])


def _literal(value: Any) -> str:
    match value:
        case str():
            return value if value in (LEADER, FOLLOWERS) else json.dumps(value, ensure_ascii=False)
        case type():
            return value.__name__
        case msgspec.Struct():
            fields = msgspec.structs.fields(value)
            given = {each.name: getattr(value, each.name) for each in fields}
            changed = {
                each.name: given[each.name] for each in fields if given[each.name] != each.default
            }
            return f"raycons.{type(value).__name__}({_source((), changed)})"
        case Flexible():
            sizes = {"prepare": value.prepare, "accept": value.accept}
            return f"raycons.Flexible({_source([sorted(value.acceptors)], sizes)})"
        case Grid():
            rows = [[min(row & column) for column in value.columns] for row in value.rows]
            return f"raycons.Grid({rows})"
        case Weighted():
            return f"raycons.Weighted({value.weights})"
        case Mapping():
            return f"{{{', '.join(f'{_literal(k)}: {_literal(v)}' for k, v in value.items())}}}"
        case list() | tuple():
            return f"[{', '.join(map(_literal, value))}]"
        case float() if math.isnan(value):
            return "None"  # a blank in a table of round trips
        case object(columns=_):
            return _literal(_plain_table(value))
        case object(tolist=tolist):  # NumPy's arrays and numbers
            return _literal(tolist())
    return repr(value)


def _plain_table(frame: Any) -> Any:
    """A DataFrame of round trips in the order of the members, with its labels if they differ."""
    ids = range(1, (table_size(frame) or 0) + 1)
    delays_s, labels = one_way_delays(frame, len(ids)), table_labels(frame)
    rows = [[float(f"{2e3 * delays_s.get((a, b), 0):.15g}") for b in ids] for a in ids]
    if len({*labels.values()}) < len(ids):
        return rows
    return {labels[a]: {labels[b]: rows[a - 1][b - 1] for b in ids} for a in ids}
