"""What the first release with durable actors stored, and what it means today."""

import pickle

import msgspec
import pytest

from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCall, ActorCore
from raycons.features.durable_actors.results import CallId, ResultPage
from raycons.features.durable_actors.storage import ActorMetadata, class_label
from raycons.features.once.handle import _StepRecord
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.origins import origin_of
from raycons.runtime.serialization.pickles import loads
from tests.features.durable_actors.test_core import PREFIX, Disk
from tests.programs.released import Account, State

OPEN = (
    b"\x80\x05\x95+\x00\x00\x00\x00\x00\x00\x00\x8c\x17tests.programs.released\x94"
    b"\x8c\x05State\x94\x93\x94K\x01\x85\x94R\x94."
)
MAP = "5950cdf0702b"
FIELDS = {
    "left": b"\x80\x05Ka.",
    "state": OPEN,
    "rates": (
        b"\x80\x05\x95:\x00\x00\x00\x00\x00\x00\x00\x8c\x15raycons.programs.maps\x94"
        b"\x8c\x07_stored\x94\x93\x94\x8c\x0c5950cdf0702b\x94K\x01\x86\x94R\x94."
    ),
    "model.rate": b"\x80\x05\x95\n\x00\x00\x00\x00\x00\x00\x00G?\xe0\x00\x00\x00\x00\x00\x00.",
}
ANSWERS = b"\x93\x91\x93\xa1a\x07\xc4\x05\x80\x05Ka.\x80\x00"
HEAD = (
    b"\x87\xa4kind\xbftests.programs.released.Account\xa7version\x01"
    b"\xa8assigned\x93\xa4left\xa5rates\xa5state\xa5epoch\x01\xa4made\xc3\xa4host\xa1h\xa3pid\x01"
)
REVIVAL = (
    b"\x80\x05\x95M\x01\x00\x00\x00\x00\x00\x00\x8c\x1bray.cloudpickle.cloudpickle\x94"
    b"\x8c\r_builtin_type\x94\x93\x94\x8c\nMethodType\x94\x85\x94R\x94"
    b"\x8c\x17raycons.programs.actors\x94\x8c\x18DurableClass._find_again\x94\x93\x94"
    b"h\x06\x8c\x0cDurableClass\x94\x93\x94)\x81\x94}\x94(\x8c\x05_kind\x94"
    b"\x8c\x17tests.programs.released\x94\x8c\x07Account\x94\x93\x94\x8c\x08_version\x94"
    b"K\x01\x8c\x08_options\x94}\x94(\x8c\x04name\x94\x8c\x01a\x94\x8c\x07cluster\x94"
    b"\x8c\x04prod\x94\x8c\x08num_cpus\x94K\x00u\x8c\x07__doc__\x94"
    b"\x8c\x19A durable actor's object.\x94\x8c\x08__name__\x94h\x0f\x8c\n__module__\x94"
    b"h\x0eub\x86\x94R\x94."
)
HANDLE = (
    b"\x80\x05\x95u\x00\x00\x00\x00\x00\x00\x00]\x94\x8c\x17raycons.programs.actors\x94"
    b"\x8c\x0cDurableActor\x94\x93\x94(\x8c\x04prod\x94\x8c\x01a\x94"
    b"\x8c\x1ftests.programs.released.Account\x94\x8c\x04look\x94\x8c\x05spend\x94\x86\x94"
    b"NK\x01t\x94R\x94a."
)
STEP = b"\x94\xd9$tests.programs.released.Account.look\xc46" + OPEN + b"\x00\x00"


def test_a_stored_actor_opens_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk()
    disk.pairs = {PREFIX + f"maps/{MAP}/stea".encode(): OPEN}
    cache = maps.MapCache(disk, 10**6)
    monkeypatch.setattr(maps, "_cache", cache)
    actor = ActorCore(Account, PREFIX, cache, ClientSettings())
    head = msgspec.msgpack.decode(HEAD, type=ActorMetadata)
    assert (head.kind, head.version) == (class_label(Account), 1)
    page = msgspec.msgpack.decode(ANSWERS, type=ResultPage)
    changes = actor.load(head, 1, FIELDS, [(1, page)], [MAP])
    assert not changes
    assert actor.answers.find(CallId("a", 7)) == pickle.dumps(97, 5)
    call = ActorCall(CallId("a", 8), "look", (), {})
    actor.run(call)
    assert call.result == (97, State.OPEN, State.OPEN, 0.5, 4)


def test_a_stored_actor_can_be_started_and_called() -> None:
    start = loads(REVIVAL)
    assert start.__func__.__name__ == "_find_again"
    assert start.__self__.__wrapped__ is Account
    assert start.__self__.__durable__ == (1, {"name": "a", "cluster": "prod", "num_cpus": 0})
    [handle] = loads(HANDLE)
    assert handle.spend._name == "spend"


def test_the_result_of_a_step_belongs_to_the_same_function() -> None:
    stored = msgspec.msgpack.decode(STEP, type=_StepRecord)
    assert origin_of(Account.look).is_stored_as(stored.step, stored.file)
    assert loads(stored.answer) is State.OPEN
