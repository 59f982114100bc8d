"""Idioms whose values differ between processes, unless raycons makes them equal.

They have the form of `idioms`, but no plain object can predict them. So `use` returns plain data,
which must be the same on all members, stay the same, and differ for each `make`.
"""

_TEXT = """
--- clock
import time
def make(n, shop): return time.time(), time.time_ns(), time.monotonic(), time.perf_counter()
def use(value, shop): return value
--- imported clock
from time import gmtime, monotonic_ns as ticks, strftime
def make(n, shop, now=ticks): return now(), strftime("%X"), tuple(gmtime())
def use(value, shop): return value
--- date
from datetime import UTC, date, datetime as Moment
def make(n, shop): return Moment.now(), datetime.datetime.now(UTC), Moment.today(), date.today()
def use(value, shop): return [(type(it) in (Moment, date), it.isoformat()) for it in value]
--- random
import random
from random import choice, shuffle
def make(n, shop):
    shuffle(cards := [*range(20)])
    return random.random(), choice(cards), cards, random.Random().random()
def use(value, shop): return value
--- seeded random
import random
def make(n, shop):
    if n == 1:
        random.seed(5)
    return random.random(), random.SystemRandom().random()
def use(value, shop): return value
--- ids
import uuid
from uuid import uuid4
def make(n, shop):
    node = None if n else 1  # the constructor would start a process to find the real one
    return uuid4(), uuid.uuid1(node), uuid.uuid6(node), uuid.uuid7(), uuid.uuid8()
def use(value, shop): return [(it.version, it.hex) for it in value]
--- secrets
import os, secrets
from os import urandom
from secrets import choice as pick
def make(n, shop): return secrets.token_hex(), os.urandom(8), urandom(8), pick(range(10**9))
def use(value, shop): return value
--- numpy
import numpy as np
from numpy.random import normal
def make(n, shop):
    return np.random.default_rng().random(2), np.random.rand(2), normal(size=2)
def use(value, shop): return [it.tolist() for it in value]
--- factories of a dataclass
import time, uuid
@dataclass
class Ticket:
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    at: float = field(default_factory=time.time)
    on: datetime.datetime = field(default_factory=datetime.datetime.now)
    tags: set[str] = field(default_factory=set)
def make(n, shop):
    ticket = Ticket()
    ticket.tags.update("abcdefgh")
    return ticket
def use(value, shop): return str(value.id), value.at, str(value.on), [*value.tags]
--- factories of pydantic
import uuid
class Event(pydantic.BaseModel):
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
    on: datetime.datetime = pydantic.Field(default_factory=datetime.datetime.now)
    tags: set[str] = pydantic.Field(default_factory=set)
def make(n, shop):
    event = Event()
    event.tags.update("abcdefgh")
    return event
def use(value, shop): return value.model_dump_json()
--- set of objects
class Worker:
    def __init__(self, name): self.name = name
def make(n, shop):
    idle = set(Worker(f"{n} {at}") for at in range(20))
    return idle.pop(), idle
def use(value, shop): return value[0].name, [each.name for each in value[1]]
--- defaultdict of sets
class Reader:
    def __init__(self, name): self.name = name
def make(n, shop):
    topics = defaultdict(set), defaultdict(lambda: set())
    for at in range(20):
        topics[at % 2][n].add(Reader(at))
    return topics
def use(value, shop): return [{key: [each.name for each in it[key]] for key in it} for it in value]
--- global counter
last_id = 0
def make(n, shop):
    global last_id
    last_id += 1
    return last_id if n else 0
def use(value, shop): return value
--- global containers
SEEN, NUMBERS = {}, itertools.count(100)
def make(n, shop):
    SEEN[len(SEEN)] = n
    return len(SEEN), next(NUMBERS)
def use(value, shop): return value
--- counter in a closure
def counting():
    count = 0
    def step():
        nonlocal count
        count += 1
        return count
    return step
step = counting()
def make(n, shop): return step()
def use(value, shop): return value
--- query of a defaultdict
def make(n, shop): return n, defaultdict(int)
def use(value, shop): return value[0], value[1]["missing"], len(value[1])
--- lazy property
import uuid
class Draft:
    _id = None
    @property
    def id(self):
        self._id = self._id or uuid.uuid4().hex
        return self._id
def make(n, shop): return Draft()
def use(value, shop): return value.id
--- array with an attribute
import numpy as np
class Readings(np.ndarray):
    unit = "m"
def make(n, shop):
    readings = np.arange(n + 1).view(Readings)
    readings.unit = "km"
    return readings
def use(value, shop): return value.tolist(), value.unit
"""

_PARTS = (part.partition("\n") for part in _TEXT.split("\n--- ")[1:])
ORDINARY = {title: f"{source}\n" for title, _, source in _PARTS}
