"""Decides which of Ray's nodes may hold replicas; pure functions of their labels.

- A draining node gets none.
- With a selector, the other nodes whose labels match it may hold replicas.
- Without one, all may but spot hosts and those that an autoscaler may end. If that leaves none, the
  head may: Ray ends with it anyway.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal, NamedTuple

from raycons.errors import BadArgument

# Labels, each with the condition on its value, as in Ray's `label_selector`.
Selector = tuple[tuple[str, str], ...]
Hosts = Mapping[str, str] | Literal["default"]  # the argument of `start`

MARKET = "ray.io/market-type"
GROUP = "ray.io/node-group"  # the node's type in the configuration of the autoscaler

DRAINING = "is draining"
SPOT = "is a spot host"
SCALED = "may be terminated by Ray's autoscaler"


class Node(NamedTuple):
    """A living node of Ray."""

    id: str
    labels: Mapping[str, str]
    is_head: bool = False


class Autoscaler(NamedTuple):
    """An autoscaler that may end some workers."""

    fixed: Collection[str] = ()  # the groups whose size it is known not to change


def autoscaler_of(configuration: Mapping[str, Any]) -> Autoscaler | None:
    """The autoscaler with this file of Ray's cluster launcher; None if it ends no worker.

    >>> kinds = {"db": {"min_workers": 2, "max_workers": 2}, "gpu": {"max_workers": 9}}
    >>> autoscaler_of({"available_node_types": kinds})
    Autoscaler(fixed=['db'])
    """
    kinds = configuration["available_node_types"]
    most = configuration.get("max_workers", float("inf"))
    fixed = [
        name
        for name, kind in kinds.items()
        if kind.get("min_workers", 0) >= min(kind.get("max_workers", most), most)
    ]
    return Autoscaler(fixed) if len(fixed) < len(kinds) else None


def exclusions(
    nodes: Sequence[Node],
    selector: Selector | None,
    draining: Collection[str] = (),
    autoscaler: Autoscaler | None = None,
) -> dict[str, str]:
    """The nodes that may hold no replica, each with the reason.

    >>> exclusions([Node("a", {}, is_head=True), Node("b", {MARKET: "spot"})], None)
    {'b': 'is a spot host'}
    """
    reasons = {
        node.id: DRAINING if node.id in draining else _reason(node, selector, autoscaler)
        for node in nodes
    }
    if selector is None and all(reasons.values()):
        reasons |= {node.id: "" for node in nodes if node.is_head}
    return {node: reason for node, reason in reasons.items() if reason}


def _reason(node: Node, selector: Selector | None, autoscaler: Autoscaler | None) -> str:
    if selector is not None:
        for label, condition in selector:
            value = node.labels.get(label)
            if not matches(value, condition):
                has = f"no label {label}" if value is None else f"{label}={value}"
                return f"has {has}, and hosts= asks for {condition}"
        return ""
    if node.labels.get(MARKET, "").lower() == "spot":
        return SPOT
    if autoscaler is not None and not node.is_head:
        return "" if node.labels.get(GROUP) in autoscaler.fixed else SCALED
    return ""


def exclusion_notes(excluded: Mapping[str, str]) -> tuple[str, ...]:
    """The result of `exclusions` in words, if there is any.

    >>> exclusion_notes({"a": SPOT, "b": SPOT, "c": DRAINING})
    ('A host gets no replica if it is a spot host (2 now), or is draining (1 now)',)
    """
    reasons = [f"{why} ({count} now)" for why, count in Counter(excluded.values()).most_common()]
    return (f"A host gets no replica if it {', or '.join(reasons)}",) if reasons else ()


def matches(value: str | None, condition: str) -> bool:
    """Whether the value of a label, None if it is absent, meets a condition of Ray's selectors.

    >>> [matches("a", condition) for condition in ("a", "!a", "in(b, a)", "!in(b)")]
    [True, False, True, True]
    """
    wanted = condition.removeprefix("!")
    listed = wanted.startswith("in(") and wanted.endswith(")")
    values = [each.strip() for each in wanted[3:-1].split(",")] if listed else [wanted]
    return (value in values) != condition.startswith("!")


def selector_of(hosts: object) -> Selector | None:
    """The selector for the argument `hosts` of `start`. Raises BadArgument.

    >>> selector_of({"disk": "ssd"}), selector_of("default")
    ((('disk', 'ssd'),), None)
    """
    if isinstance(hosts, str) and hosts == "default":
        return None
    if not isinstance(hosts, Mapping) or not all(
        isinstance(label, str) and label and isinstance(value, str)
        for label, value in hosts.items()
    ):
        raise BadArgument(
            f"hosts={hosts!r}: expected labels of Ray's nodes with their values as text, such as "
            '{"ray.io/node-group": "storage"}; or {} for any host, or "default". The number of '
            "hosts to wait for is machines="
        )
    return tuple(sorted((str(label), str(value)) for label, value in hosts.items()))
