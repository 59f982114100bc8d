"""The argument `settings` of a grid: axes that are class attributes of a user's protocol.

Each combination of values is a subclass with the same name, so the back ends need not know of them.
"""

import inspect
import itertools
import math
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Any

from raycons.errors import BadArgument
from raycons.lab.grids.axes import AXES, Parameters
from raycons.lab.nodes.host import check_class, is_node_class
from raycons.lab.nodes.journal import PersistentField
from raycons.lab.nodes.values import format_value
from raycons.util.formatting import brief

Label = str | int | float
Settings = Mapping[str, Mapping[Label, Any]]  # the values of each attribute, by their labels

# The columns of `Results` and the parameters of a case, apart from the arguments of `sweep`.
COLUMNS = re.compile(
    r"case|family|system|round|out|problem|outcome|violation|linearizable|keys|load|operation"
    r"|distribution|proposers|acceptors|proxies|offered_per_second|operations_per_second"
    r"|(p50|p99|p999|max|latency|detection|election|first_commit|network_rtt)_ms|(p50|p99)_ms_.+"
    r"|failover(_min|_mean|_p99|_max)?_ms|restless_percent|messages_per_commit"
    r"|(leader_|busiest_)?cpu_per_commit_us|(client|member)_(cpu|hosts)|client_processes"
    r"|limited_by|offered|completed|failed|unanswered|dropped|backlog_growth_percent|recovered"
    r"|sustained|confirmed|leader_(changed|label)|client_member(_label)?|other_load_percent"
    r"|new_leader(_label)?|location|kind|start_s|warm_up_s|(node|variant)_code_digest"
)


def parse_settings(given: object, protocols: Sequence[Any], reserved: Collection[str]) -> Settings:
    """Check the names, and list the distinct values of each. Raises BadArgument."""
    if given is None:
        return {}
    if not isinstance(given, Mapping):
        raise BadArgument(
            f"settings={brief(given)}: expected a dictionary of class attributes, such as"
            ' {"batch": [1, 8]}'
        )
    known = sorted({name for protocol in protocols for name in _attributes(protocol)})
    for name in given:
        if name in AXES or name in reserved or COLUMNS.fullmatch(str(name)):
            raise BadArgument(
                f"settings has {name!r}, which is already a parameter or a column of a sweep: give"
                " the attribute another name"
            )
        if name not in known:
            hint = f"they have {', '.join(known)}" if known else "define it in the class body"
            raise BadArgument(
                f"settings has {name!r}, but none of your protocols has such a class attribute,"
                f" apart from methods and persistent fields; {hint}"
            )
    return {name: _values(name, values) for name, values in given.items()}


def configured(protocol: Any, settings: Settings) -> Iterator[tuple[Any, Parameters]]:
    """The protocol with each combination of the settings that it has, and their labels."""
    names = [name for name in settings if name in _attributes(protocol)]
    if not names:
        yield protocol, {}
        return
    same = {name: getattr(protocol, name) for name in ("__module__", "__qualname__", "__doc__")}
    for labels in itertools.product(*(settings[name] for name in names)):
        chosen = dict(zip(names, labels, strict=True))
        body = {name: settings[name][label] for name, label in chosen.items()}
        subclass = type(protocol)(protocol.__name__, (protocol,), same | body)
        if is_node_class(subclass):
            check_class(subclass)
        yield subclass, chosen


def _attributes(protocol: Any) -> list[str]:
    """The plain values in the user's class bodies."""
    if isinstance(protocol, str):
        return []
    own = [base for base in protocol.__mro__[:-1] if not base.__module__.startswith("raycons.")]
    names = {name for base in own for name in vars(base) if not name.startswith("__")}
    values = {name: inspect.getattr_static(protocol, name) for name in names}
    return [
        name
        for name, value in values.items()
        if not (isinstance(value, PersistentField) or hasattr(type(value), "__get__"))
    ]


def _values(name: str, given: Any) -> dict[Label, Any]:
    given = given.tolist() if hasattr(given, "tolist") else given
    is_list = isinstance(given, Iterable) and not isinstance(given, str | bytes | Mapping | Enum)
    values: dict[Label, Any] = {}
    for each in given if is_list else [given]:
        value = each.tolist() if hasattr(each, "tolist") else each
        label = _label(value)
        if values.setdefault(label, value) is not value and values[label] != value:
            raise BadArgument(f"settings[{name!r}] has two values that are both shown as {label!r}")
    if not values:
        raise BadArgument(f"settings[{name!r}]=[]: expected at least one value")
    return values


def _label(value: Any) -> Label:
    """The value in a column. It is the same in each run, so that a sweep can resume.

    >>> [_label(each) for each in (8, True, None, math.inf, (1, 2), dict)]
    [8, True, 'none', 'inf', '(1, 2)', 'dict']
    """
    if isinstance(value, Enum):
        return str(value.name)
    if isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value)):
        return value
    if value is None:
        return "none"
    return getattr(value, "__name__", None) or format_value(value)
