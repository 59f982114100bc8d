"""A bucket whose requests are slow, lost, carried out late, or refused."""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from raycons.errors import ArchiveError
from raycons.features.archive.core.contract import Listed
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.transactions.tasks import Pause

URL = "sim://bucket"
LATE_S = 40.0  # the longest that a write without an answer is on its way


class Objects:
    """What the bucket holds. `changed` is called after each write and deletion."""

    def __init__(self, changed: Callable[[], None]) -> None:
        self.contents: dict[str, bytes] = {}
        self.hides_snapshots = False  # as a lifecycle rule, until somebody brings them back
        self._changed = changed

    def put(self, name: str, content: bytes) -> None:
        """Create or replace an object."""
        self.contents[name] = content
        self._changed()

    def create(self, name: str, content: bytes) -> bool:
        """Write if absent."""
        if name in self.contents:
            return False
        self.put(name, content)
        return True

    def delete(self, name: str) -> None:
        self.contents.pop(name, None)
        self._changed()

    def get(self, name: str) -> bytes | None:
        """An object, unless it is hidden."""
        is_hidden = self.hides_snapshots and ("snapshot" in name or "from" in name)
        return None if is_hidden else self.contents.get(name)

    def listing(self) -> list[Listed]:
        """All objects, also hidden ones."""
        return [Listed(name, len(content)) for name, content in sorted(self.contents.items())]


class SimulatedBucket:
    """A `Bucket`: one site's way to the objects."""

    url = URL
    server = ""

    def __init__(self, objects: Objects, world: World, site: int, events: Counter[str]) -> None:
        self.loss = 0.0  # the share of requests that get no answer
        self.away_until = 0.0
        self.unmounted_until = 0.0  # reads find nothing, and all else fails
        self.flapping = 0.0  # the share of writes after which the folder is unmounted
        self._objects = objects
        self._world = world
        self._site = site
        self._events = events
        self._random = world.random(f"bucket {site}")

    async def get(self, name: str) -> bytes | None:
        if self._world.now < self.unmounted_until:
            await Pause(0.001)
            return None
        return await self._request(partial(self._objects.get, name))

    async def put(self, name: str, content: bytes) -> None:
        self._world.log_event("put", self._site, name)
        await self._request(partial(self._objects.put, name, content))
        if self._random.random() < self.flapping:
            self.unmounted_until = self._world.now + 1.0

    async def create(self, name: str, content: bytes) -> bool:
        """See Bucket. Libraries repeat requests, and then report their own object as another's."""
        self._world.log_event("create", self._site, name)
        create = partial(self._objects.create, name, content)
        if self._random.random() < self.loss:
            await self._request(create)
        return await self._request(create)

    async def list(self, folder: str = "") -> Sequence[Listed]:
        """See Bucket: in two requests, each for some of the names."""
        found, salt = [], self._random.randrange(2)
        for half in (0, 1):
            page = await self._request(partial(self._visible, folder))
            found += [each for each in page if (sum(each.name.encode()) + salt) % 2 == half]
        return found

    async def delete(self, names: Sequence[str]) -> None:
        for name in self._random.sample(names, len(names)):
            self._world.log_event("delete", self._site, name)
            await self._request(partial(self._objects.delete, name))

    def prefetch(self, objects: Sequence[Listed]) -> None:
        pass

    def _visible(self, folder: str) -> Sequence[Listed]:
        listing = (each for each in self._objects.listing() if each.name.startswith(folder))
        return [each for each in listing if self._objects.get(each.name) is not None]

    async def _request[T](self, work: Callable[[], T]) -> T:
        random, world = self._random, self._world
        await Pause(self._delay_s())
        if world.now < max(self.away_until, self.unmounted_until):
            raise ArchiveError("the bucket is away")
        if random.random() < self.loss:
            self._events["answer lost"] += 1
            if random.random() < 0.7:
                world.after(random.choice((0.0, random.uniform(0.0, LATE_S))), lambda _: _do(work))
            await Pause(self._delay_s())
            raise ArchiveError("the bucket did not answer")
        result = work()
        await Pause(self._delay_s())
        return result

    def _delay_s(self) -> float:
        is_slow = self._random.random() < self.loss
        return self._random.uniform(0.0, 4.0 if is_slow else 0.05)


def _do(work: Callable[[], object]) -> None:
    work()
