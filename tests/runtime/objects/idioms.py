"""Ways to write Python that a replicated class must keep. `programs.py` makes programs of them.

An idiom defines `make(n, shop)`, whose value the object stores, and `use(value, shop)`. It may give
the object a `Base`. All other names differ between idioms, so that one program can have them all.

Marks say how later versions differ: `EDIT` is a number that changes, a line that ends in `#+` is
added, and consecutive lines that end in `#~` are reversed.
"""

IMPORTS = """
import abc, collections, contextlib, copy, dataclasses, datetime, decimal, enum, functools, operator
import itertools, pickle, re, sqlite3, threading, typing
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from enum import Enum, Flag, IntEnum, StrEnum, auto
from typing import Callable, Generic, NamedTuple, NewType, Optional, Protocol, TypedDict, TypeVar
import attrs, pydantic, sortedcontainers
"""

_TEXT = """
--- auto enum
class State(Enum):
    CLAIMED = auto()  #+
    WAITING = auto()  #~
    DONE = auto()  #~
def make(n, shop): return {State.DONE: [State.WAITING]}
def use(value, shop): return [(key is State.DONE, key.value, it) for key, it in value.items()]
--- int enum
class Level(IntEnum):
    NONE = auto()  #+
    LOW = auto()  #~
    HIGH = auto()  #~
def make(n, shop): return {Level.HIGH}
def use(value, shop): return sum(value), value
--- str enum with methods
class Color(StrEnum):
    RED = auto()  #~
    BLUE = auto()  #~
    def price(self): return len(self) + EDIT
    @classmethod
    def _missing_(cls, value): return cls.RED
def make(n, shop): return Color("blue" if n % 2 else "other")
def use(value, shop): return value.price(), f"{value}"
--- enum alias
class Answer(Enum):
    YES = 1
    OK = 1
    NO = 2
def make(n, shop): return Answer["OK"]
def use(value, shop): return value is Answer.YES, sorted(Answer.__members__), len(Answer)
--- enum with attributes
class Planet(Enum):
    MARS = 3, EDIT
    def __init__(self, mass, moons): self.moons = moons
def make(n, shop): return Planet.MARS
def use(value, shop): return value.moons
--- flags
class Access(Flag):
    NONE = 0
    LIST = auto()  #+
    READ = auto()  #~
    WRITE = auto()  #~
    RUN = auto()  #~
    BOTH = READ | WRITE
def make(n, shop): return [Access["BOTH"], Access["NONE"], Access.READ | Access.RUN, Access.RUN]
def use(value, shop): return [(each.name, Access.READ in each) for each in value]
--- named tuple
class Row(NamedTuple):
    who: str = ""  #~
    amount: int = 0  #~
    note: str = "none"  #+
    def total(self): return self.amount * EDIT
def make(n, shop): return {Row(who="ann", amount=n): n}
def use(value, shop): return [(row._asdict(), row.total()) for row in value]
--- subclass of namedtuple
POINT = [
    "x",  #~
    "y",  #~
]
class Point(collections.namedtuple("Point", POINT)):
    def norm(self): return self.x * EDIT + self.y
def make(n, shop): return Point(x=n, y=7)
def use(value, shop): return value.norm()
--- dataclass
@dataclass
class Account:
    tags: list[str] = field(default_factory=list)  #~
    balance: int = 0  #~
    def fee(self): return self.balance + EDIT
def make(n, shop): return Account(balance=n)
def use(value, shop): return value.fee(), dataclasses.asdict(dataclasses.replace(value, tags=["a"]))
--- fields of a dataclass
@dataclass(kw_only=True, order=True)
class Setting:
    name: str
    limit: typing.ClassVar[int] = EDIT
    size: int = 3
def make(n, shop): return Setting(name=str(n))
def use(value, shop):
    return [it.default is dataclasses.MISSING for it in dataclasses.fields(value)], value.limit
--- frozen dataclass with slots
@dataclass(frozen=True, slots=True)
class Key:
    zone: str = "eu"  #+
    shard: int = 0  #~
    table: str = ""  #~
def make(n, shop): return {Key(shard=n, table="t")}
def use(value, shop): return [dataclasses.asdict(each) for each in value]
--- slots
class Slotted:
    __slots__ = ("__weakref__", "number")
    def __init__(self, number): self.number = number
    def double(self): return self.number * 2 + EDIT
def make(n, shop): return Slotted(n)
def use(value, shop): return value.double(), hasattr(value, "__dict__")
--- attrs
@attrs.define
class Parcel:
    weight: int = attrs.field(default=0, validator=attrs.validators.ge(0))  #~
    marks: list = attrs.Factory(list)  #~
def make(n, shop): return Parcel(weight=n)
def use(value, shop): return attrs.asdict(value)
--- pydantic
class Server(pydantic.BaseModel):
    port: int = 80
    @pydantic.field_validator("port")
    @classmethod
    def positive(cls, port): return abs(port)
    def next(self): return self.port + EDIT
def make(n, shop): return Server(port=-n)
def use(value, shop): return value.next(), value.model_dump()
--- error of pydantic
class Limits(pydantic.BaseModel):
    size: int
def make(n, shop): return n
def use(value, shop): return Limits(size="many")
--- exception
class NoWork(LookupError):
    def __init__(self, queue, *, wait):
        super().__init__(f"{queue} is empty")
        self.wait = wait
def make(n, shop): return n
def use(value, shop): raise NoWork("jobs", wait=EDIT)
--- typed dict
class Profile(TypedDict, total=False):
    name: str
    city: str  #+
def make(n, shop): return Profile(name="ann")
def use(value, shop): return sorted(Profile.__annotations__), sorted(Profile.__optional_keys__)
--- NewType
UserId = NewType("UserId", int)
def make(n: int, shop) -> UserId: return UserId(n)
def use(value: UserId, shop): return value, UserId.__name__, UserId.__supertype__
--- TypeVar
Item = TypeVar("Item", bound="Box", covariant=True)
class Box(Generic[Item]):
    def __init__(self, item: Item): self.item = item
    def get(self) -> Optional[Item]: return self.item, EDIT
def make(n, shop): return Box[int](n)
def use(value, shop): return value.get(), Box.__parameters__[0].__covariant__
--- ParamSpec
Parameters, Result = typing.ParamSpec("Parameters"), TypeVar("Result")
Many = typing.TypeVarTuple("Many")
def doubled(function: Callable[Parameters, Result]) -> Callable[Parameters, Result]:
    @functools.wraps(function)
    def wrapper(*arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        return 2 * function(*arguments, **named)
    return wrapper
@doubled
def tip(*amounts: *Many): return sum(amounts) + EDIT
def make(n, shop): return tip
def use(value, shop): return value(1, 2)
--- protocol
@typing.runtime_checkable
class Priced(Protocol):
    def price(self) -> int: ...
class Tea:
    def price(self): return EDIT
def make(n, shop): return Tea()
def use(value, shop): return isinstance(value, Priced), value.price()
--- abstract class
class Shape(abc.ABC):
    @abc.abstractmethod
    def area(self): return 1
class Square(Shape):
    def area(self): return super().area() + EDIT
def make(n, shop): return Square()
def use(value, shop): return value.area(), isinstance(value, Shape)
--- annotations as strings
@dataclass
class Invoice:
    lines: "list[Position]"
    due: "Optional[datetime.date]" = None
@dataclass
class Position:
    count: int
def make(n, shop): return n
def use(value, shop):
    invoice = pydantic.TypeAdapter(Invoice).validate_python({"lines": [{"count": value}]})
    return invoice, sorted(typing.get_type_hints(Invoice))
--- function
def discount(amount): return amount - EDIT
def make(n, shop): return {"rule": discount}
def use(value, shop): return value["rule"](10)
--- identity of a function
def handler(): return EDIT
def make(n, shop): return shop and handler
def use(value, shop): return value is handler
--- bound method
class Base:
    def _price(self): return EDIT
    def __hidden(self): return -EDIT
    def _handlers(self): return {"price": self._price, "hidden": self.__hidden}
def make(n, shop): return shop._handlers()
def use(value, shop): return [(each(), each.__self__ is shop) for each in value.values()]
--- static and class methods
class Rates:
    @staticmethod
    def flat(): return EDIT
    @classmethod
    def named(cls): return cls.__name__, EDIT
def make(n, shop): return Rates.flat, Rates.named
def use(value, shop): return [each() for each in value]
--- factory
def fresh(): return [EDIT]
def make(n, shop): return defaultdict(fresh)
def use(value, shop): return copy.copy(value)["new"]
--- partial
def scaled(factor, amount): return factor * amount + EDIT
def make(n, shop): return functools.partial(scaled, n)
def use(value, shop): return value(3)
--- lambda and closure
def base_fee(): return EDIT
def make(n, shop): return lambda: n + base_fee()
def use(value, shop): return value()
--- cached function
@functools.lru_cache(maxsize=8)
def ways(n): return EDIT if n < 2 else ways(n - 1) + ways(n - 2)
def make(n, shop): return ways
def use(value, shop): return value(5)
--- registry
COMMANDS = {}
def command(function):
    COMMANDS[function.__name__] = function
    return function
@command
def ping(): return EDIT
@command  #+
def pong(): return 0  #+
def make(n, shop): return COMMANDS["ping"]
def use(value, shop): return value(), sorted(COMMANDS)
--- singledispatch
@functools.singledispatch
def weigh(value): return 0
@weigh.register
def _(value: int): return value + EDIT
class Scale:
    @functools.singledispatchmethod
    def weigh(self, value): return 0
    @weigh.register
    def _(self, value: int): return -EDIT
def make(n, shop): return n
def use(value, shop): return weigh(value), weigh("text"), Scale().weigh(value)
--- properties
class Tank:
    def __init__(self): self._level = 0
    @property
    def level(self): return self._level + EDIT
    @level.setter
    def level(self, level): self._level = level
    @functools.cached_property
    def size(self): return 9
def make(n, shop):
    tank = Tank()
    tank.level = n + tank.size
    return tank
def use(value, shop): return value.level
--- nested classes
class Outer:
    class Kind(Enum):
        NEW = auto()  #+
        OLD = auto()
    class Inner:
        def kind(self): return EDIT
def make(n, shop): return Outer.Inner(), Outer.Kind.OLD, Outer.Inner
def use(value, shop): return value[0].kind(), value[1], value[2] is Outer.Inner
--- subclass registry
class Plugin:
    known = {}
    def __init_subclass__(cls): Plugin.known[cls.__name__] = cls
class Mailer(Plugin):
    def run(self): return EDIT
def make(n, shop): return Plugin.known["Mailer"]()
def use(value, shop): return value.run(), sorted(Plugin.known)
--- table of constants
PRICES = {"tea": EDIT, "pattern": re.compile("a+")}
def make(n, shop): return "tea"
def use(value, shop): return PRICES[value], PRICES["pattern"].match("aa").end()
--- class attributes
class Base:
    count, FEE = 0, EDIT
    orders = sortedcontainers.SortedDict()
    LIMITS = sortedcontainers.SortedDict(most=EDIT)
def make(n, shop):
    if n:
        Base.count += 1
        shop.orders[n] = True
def use(value, shop): return shop.count, shop.FEE, dict(shop.orders), dict(shop.LIMITS)
--- subclass of Counter
class Poll(Counter):
    def __init__(self, *counts):
        super().__init__(*counts)
        self.voters = set()
def make(n, shop):
    poll = Poll("ab")
    poll.voters.add(n)
    return shop and poll
def use(value, shop): return value.voters, dict(value)
--- subclass of defaultdict
class Index(defaultdict):
    pass
def make(n, shop):
    index = Index(list, a=[n])
    index.label = "by letter"
    return shop and index
def use(value, shop): return value.label, dict(value)
--- containers and cycles
class Link:
    pass
def make(n, shop):
    link = Link()
    link.next, link.seen = link, deque([OrderedDict(b=1, a=2)], maxlen=3)
    return link
def use(value, shop): return value.next is value, value.seen
--- dropped cache
class Lookup:
    def __init__(self): self.cache, self.lock = {}, threading.Lock()
    def __getstate__(self): return {"saved": True}
    def __setstate__(self, state): self.__init__()
def make(n, shop): return Lookup()
def use(value, shop): return value.lock.locked()
--- decimals
decimal.getcontext().rounding = decimal.ROUND_HALF_UP
def make(n, shop): return decimal.Decimal("0.125").quantize(decimal.Decimal("0.01"))
def use(value, shop): return value, round(decimal.Decimal("2.665"), 2)
--- pickle in a method
@dataclass
class Memo:
    text: str
def make(n, shop): return Memo(str(n))
def use(value, shop): return pickle.loads(pickle.dumps([value, Memo])) == [value, Memo]
--- sqlite
class Table:
    def __init__(self):
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.db.execute("create table notes(text)")
    def __getstate__(self): return [*self.db.execute("select * from notes")] or [(0,)]
    def __setstate__(self, rows):
        self.__init__()
        self.db.executemany("insert into notes values (?)", rows)
    def __del__(self):
        with contextlib.suppress(sqlite3.Error):
            self.db.close()
def make(n, shop):
    table = Table()
    table.db.execute("insert into notes values (?)", (n,))
    return table
def use(value, shop): return [*value.db.execute("select * from notes")]
--- match statement
@dataclass
class Deposit:
    amount: int
def make(n, shop): return Deposit(n)
def use(value, shop):
    match value:
        case Deposit(amount): return amount + EDIT
--- counter
from itertools import chain
def make(n, shop): return itertools.count(n).__next__
def use(value, shop): return repr(value.__self__), [*chain.from_iterable([[EDIT]])]
--- type statement
type Json = dict[str, Json] | list[Json] | int
type Tree[Leaf] = Leaf | tuple[Tree[Leaf], ...]
def make(n, shop) -> Json: return [n]
def use(value: Tree[int], shop): return Json.__value__.__args__[1].__args__[0] is Json
--- type parameters
class Stack[Entry: int, **Rest]:
    def top[Other](self, other: Other) -> Entry | Other: return other + EDIT
def make(n, shop): return Stack()
def use(value, shop): return value.top(1), Stack.__type_params__[0].__bound__
--- forward reference
@dataclass
class Order:
    lines: list[Line]
    def first(self) -> Line: return self.lines[0]
@dataclass
class Line:
    item: str
def make(n, shop): return Order([Line("lamp")])
def use(value, shop): return value.first(), Order.__annotations__["lines"] == list[Line]
--- name for the type checker
if typing.TYPE_CHECKING:
    from elsewhere import Unknown
class Checked:
    other: Unknown
    def run(self, other: Unknown = None) -> list[Unknown]: return EDIT
def make(n, shop): return Checked()
def use(value, shop): return value.run()
"""

_PARTS = (part.partition("\n") for part in _TEXT.split("\n--- ")[1:])
IDIOMS = {title: f"{source}\n" for title, _, source in _PARTS}
