"""A codec returns every value as it was, and refuses those that it would change."""

import dataclasses
import enum
import math
import re
from collections import OrderedDict
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

from raycons import errors
from raycons.runtime.serialization import codecs
from raycons.util.nesting import MAX_DEPTH
from tests.util.test_nesting import nested, on_stack


class Level(enum.IntEnum):
    HIGH = 3


class State(enum.StrEnum):
    QUEUED = "queued"


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Point:
    x: int = 1


class Pair(NamedTuple):
    first: int = 1


class Job(msgspec.Struct):
    state: str
    tags: set[str] = msgspec.field(default_factory=set)
    loss: float = 0.0
    more: Any = None


class Plain(msgspec.Struct, eq=False):
    loss: float


KEPT = [
    *(None, True, 0, -2.5, -0.0, "text", "", [], {}),
    *(2**64 - 1, -(2**63), 1e308, 5e-324),
    {"b": {"a": 1}, "a": [1, [2, None]], "c": 1.5},
    {"level": Level.HIGH, "state": State.QUEUED, State.QUEUED: [True]},
    OrderedDict(b=1, a=[OrderedDict()]),
]
KEPT_BY_MSGPACK = [b"\xff", {"a": b""}, math.inf, [datetime.now(UTC)], bytearray(b"x")]
CHANGED = [
    *({1}, frozenset(), date.today(), datetime.now(), Decimal("1.5"), UUID(int=1)),
    *(Colour.RED, Point(), Pair(), Job("queued")),
]


@pytest.mark.parametrize("name", ["msgpack", "json", "cloudpickle"])
def test_codecs_bring_values_back(name: str) -> None:
    codec = codecs.codec_named(name)
    for value in KEPT:
        assert codec.decode(codec.encode(value)) == value
    with pytest.raises(errors.BadArgument, match=f"not {name}"):
        codec.decode(b"\xc1\xff")


def test_msgpack_preserves_more_types_than_json() -> None:
    codec = codecs.msgpack()
    for value in KEPT_BY_MSGPACK:
        assert codec.decode(codec.encode(value)) == value
        with pytest.raises(errors.BadValueType, match="would change value"):
            codecs.json().encode(value)
    assert math.isnan(codec.decode(codec.encode({"loss": math.nan}))["loss"])


@pytest.mark.parametrize("name", ["msgpack", "json"])
@pytest.mark.parametrize("value", CHANGED, ids=lambda value: type(value).__name__)
def test_a_value_that_would_decode_differently_is_refused_with_its_path(
    name: str, value: object
) -> None:
    codec = codecs.codec_named(name)
    kind = type(value).__name__
    for whole, place in (
        (value, "value"),
        ({"a": value}, r'value\["a"\]'),
        ({"layers": [1, 2, (3, {"x": value})]}, r'value\["layers"\]\[2\]\[1\]\["x"\]'),
    ):
        with pytest.raises(errors.BadValueType, match=f"{place}: an? {kind} would come back as"):
            codec.encode(whole)


@dataclasses.dataclass
class Visit:
    at: datetime


@pytest.mark.parametrize("zone", [timezone(timedelta(hours=5.5)), ZoneInfo("Europe/London")])
def test_msgpack_refuses_times_that_would_change_their_zone(zone: tzinfo) -> None:
    at = datetime(2026, 1, 1, 0, 30, tzinfo=zone)  # in winter London has the hour of UTC
    codec = codecs.msgpack()
    for whole, place in ((at, "value"), ([{"at": at}], r'value\[0\]\["at"\]')):
        with pytest.raises(errors.BadValueType, match=f"would change {place}: .*in UTC"):
            codec.encode(whole)
    with pytest.raises(errors.BadValueType, match=r"would change value\.at"):
        codecs.msgpack(Visit).encode(Visit(at))
    assert codec.decode(codec.encode([at.astimezone(UTC)])) == [at]
    in_json = codecs.json(Visit)  # which stores the hour of the zone, and its distance to UTC
    assert in_json.decode(in_json.encode(Visit(at))).at.isoformat() == at.isoformat()


def test_json_has_no_nan() -> None:
    for value in (math.nan, math.inf, -math.inf):
        for whole, place in (value, "value"), ({"a": value}, 'value["a"]'), ([value], "value[0]"):
            words = re.escape(f"{place}: {value} would come back as None")
            with pytest.raises(errors.BadValueType, match=words):
                codecs.json().encode(whole)


@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_a_tuple_comes_back_as_a_list(name: str) -> None:
    codec = codecs.codec_named(name)
    assert codec.decode(codec.encode((1, 2))) == [1, 2]
    assert codec.decode(codec.encode({"shape": (3, (4, {})), "n": 1.5})) == {
        "shape": [3, [4, {}]],
        "n": 1.5,
    }


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ({"a": [1, {"b": object()}]}, r'value\["a"\]\[1\]\["b"\], an object'),
        ({"a": {3: "x"}}, r'value\["a"\], a dict: Only dicts with str keys are supported$'),
        ([["\ud800"]], r"value\[0\]\[0\], a str: .*surrogates"),
        ([{"caf\udce9": 1}], r"value\[0\], a dict: .*surrogates"),
    ],
)
def test_an_encoding_error_names_the_path_of_the_value(value: object, words: str) -> None:
    for name in ("msgpack", "json"):
        with pytest.raises(errors.BadValueType, match=words):
            codecs.codec_named(name).encode(value)


@pytest.mark.parametrize("name", ["msgpack", "json", "cloudpickle"])
def test_a_value_that_contains_itself_is_refused(name: str) -> None:
    value: list[Any] = []
    value += [value, (one for one in value)]
    with pytest.raises(errors.BadValueType, match=r"cannot encode (the )?value"):
        codecs.codec_named(name).encode(value)


@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_canonical_codecs_do_not_remember_how_a_dict_was_filled(name: str) -> None:
    codec = codecs.codec_named(name)
    assert codec.encode({"a": 1, "b": 2}) == codec.encode({"b": 2, "a": 1})


@pytest.mark.parametrize("make", [codecs.msgpack, codecs.json])
def test_a_typed_codec_decodes_to_its_type(make: Any) -> None:
    jobs = make(Job)
    job = Job("queued", {"a", "b"}, 0.5, [1, (2,)])
    assert jobs.decode(jobs.encode(job)) == Job("queued", {"a", "b"}, 0.5, [1, [2]])
    with pytest.raises(errors.BadValueType, match=r"value\.more\[0\]: a set would come back"):
        jobs.encode(Job("queued", more=[{1}]))
    with pytest.raises(errors.BadValueType, match=r"could not read a dict back: .*`state`"):
        jobs.encode({"loss": 1.5})
    unequal = make(Plain)  # no two of them are ever equal
    assert unequal.decode(unequal.encode(Plain(1.5))).loss == 1.5


def test_a_typed_float_in_json_is_no_nan() -> None:
    with pytest.raises(errors.BadValueType, match=r"`float`, got `null` - at `\$\.loss`"):
        codecs.json(Plain).encode(Plain(math.nan))


def test_an_unknown_codec_is_named_with_the_known_ones() -> None:
    with pytest.raises(errors.BadArgument, match=r"'yaml'.*msgpack"):
        codecs.codec_named("yaml")


@pytest.mark.parametrize("kind", [Any, list[Any]])
@pytest.mark.parametrize("make", [codecs.msgpack, codecs.json])
def test_a_value_has_at_most_1024_levels(make: Any, kind: Any) -> None:
    codec = make(kind)
    assert codec.decode(codec.encode(nested(MAX_DEPTH))) == nested(MAX_DEPTH)
    with pytest.raises(errors.BadValueType, match="nested too deeply"):
        codec.encode(nested(MAX_DEPTH + 1))


@pytest.mark.parametrize("levels", [990, 20_000])  # as 0.10.0 stores on Python 3.11 and 3.14
@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_a_deep_value_that_was_stored_earlier_opens_on_a_small_stack(
    name: str, levels: int
) -> None:
    data = getattr(msgspec, name).encode(nested(levels))
    assert on_stack(128, lambda: codecs.codec_named(name).decode(data)) == nested(levels)
