"""A released format of commands never changes: replicas of two releases must stay identical."""

import hashlib
from typing import get_args

import msgspec
import pytest
from msgspec import inspect

from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.coordination import FencedWrite
from raycons.runtime.state_machines.kv.formats import (
    ALL_OPERATIONS,
    OPERATIONS,
    Coordination,
    Question,
    first_format,
)

# Of `layout`. Add the digest of a format when it is released, and never change one.
RELEASED = {
    1: "8adc0851928a1106",
    2: "ff41f6679d2fa955",
    3: "18edaa51554a1829",
    4: "f8385b21a88ba373",
    5: "a838822a1a65b6d8",
    6: "2def13eec91c205d",
    7: "2def13eec91c205d",  # only the effect of some entries differs
    8: "133bdb6a9c717335",
    9: "8b16e2466fec49f3",
}


def layout(kind: inspect.Type, within: tuple[type, ...] = ()) -> object:
    """What decides whether bytes can be decoded, and as what; names are not on the wire."""
    match kind:
        case inspect.StructType() if kind.cls in within:  # transactions nest
            return kind.tag
        case inspect.StructType():
            within += (kind.cls,)
            fields = [(layout(each.type, within), each.required) for each in kind.fields]
            return kind.tag, fields
        case inspect.UnionType():
            return sorted(repr(layout(each, within)) for each in kind.types)
        case inspect.VarTupleType():
            return [layout(kind.item_type, within)]
        case inspect.TupleType():
            return tuple(layout(each, within) for each in kind.item_types)
        case inspect.EnumType():
            return [each.value for each in kind.cls]
    return type(kind).__name__


@pytest.mark.parametrize("version", RELEASED)
def test_a_released_format_has_the_same_operations_and_fields(version: int) -> None:
    text = repr(layout(inspect.type_info(OPERATIONS[version])))
    assert hashlib.sha256(text.encode()).hexdigest()[:16] == RELEASED[version]


def test_clients_stop_checking_formats_only_when_the_group_has_every_operation() -> None:
    kinds = [each for each in get_args(Coordination | Question) if each is not FencedWrite]
    blanks = [kind(*[None] * len(msgspec.structs.fields(kind))) for kind in kinds]
    assert max(map(first_format, blanks)) == ALL_OPERATIONS


def test_every_format_has_a_decoder() -> None:
    assert [*OPERATIONS] == [*range(1, VERSION + 1)]


@pytest.mark.parametrize(
    "kind", [each for each in get_args(Coordination) if each is not FencedWrite]
)
def test_clients_wait_for_the_first_format_that_decodes_an_operation(kind: type) -> None:
    blank = kind(*[None] * len(msgspec.structs.fields(kind)))
    first = min(each for each, body in OPERATIONS.items() if kind in get_args(get_args(body)[0]))
    assert first_format(blank) == first
