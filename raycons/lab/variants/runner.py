"""Runs a member on Ray with changed rules, and with slow or cut links.

The receiver delays messages. So those in flight still arrive if their sender is killed or paused,
as they would on a long cable.
"""

import pickle
import sys
from collections import Counter
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.errors import BadArgument
from raycons.lab.variants.emulator import LinkEmulator
from raycons.lab.variants.links import Links
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.protocols import MakeReplica
from raycons.runtime.member.shell import EngineRunner, unbundled
from raycons.runtime.transport.contract import Greeting, PeerId
from raycons.runtime.transport.network_filter import FilterDirection, NetworkFilter

MessageCounts = Counter[tuple[PeerId, PeerId, str]]  # by sender, receiver and type


def count_message(counts: MessageCounts, sender: PeerId, receiver: PeerId, message: Any) -> None:
    """Count a message, or each of those in a bundle."""
    for each in unbundled(message):
        counts[sender, receiver, type(each).__name__] += 1


def with_runner(
    settings: ClusterSettings, make_replica: MakeReplica | None, links: Links, sync_s: float = 0.0
) -> ClusterSettings:
    """The settings of a cluster whose members have these replicas and links at every start.

    Each of their syncs takes `sync_s` longer.

    Raises BadArgument if the user's rules cannot be pickled.
    """
    rules = make_replica.args[0] if isinstance(make_replica, partial) else object
    runner = partial(ExperimentRunner, links, sync_s, make_replica=make_replica)
    return replace(settings, fault_injection=True, runner=pickle_with_class(runner, rules))


def pickle_with_class(value: object, users: type, *functions: object) -> bytes:
    """Pickle a value with a user's class and functions, and the user's modules that they need.

    Raises BadArgument.
    """
    from raycons.runtime.user_code.bundle import dumps_bundle  # members don't need it

    modules = {getattr(each, "__module__", "") for each in (*users.__mro__[:-1], *functions)}
    modules = {name for name in modules & sys.modules.keys() if not name.startswith("raycons.")}
    try:
        return dumps_bundle(value, (users, *functions), modules - sys.stdlib_module_names)
    except (TypeError, pickle.PicklingError) as error:
        raise BadArgument(f"{users.__name__} cannot be sent to Ray: {error}") from error


def apply_cuts(gate: NetworkFilter, id: PeerId, links: Links) -> None:
    """Let the transport of a member drop the frames of its cut links."""
    gate.heal()
    for sender, receiver in links.cut:
        if sender == id:
            gate.isolate([receiver], direction=FilterDirection.OUT)
        elif receiver == id:
            gate.isolate([sender], direction=FilterDirection.IN)


class ExperimentRunner(EngineRunner):
    """Applies `links` to a member, and counts the messages that it sends."""

    def __init__(self, links: Links, sync_s: float = 0.0, **arguments: Any) -> None:
        self.sent: MessageCounts = Counter()
        if sync_s:  # with fault injection, the store is a `FaultyStore`
            arguments["store"].slow_down(sync_s)
        super().__init__(**arguments)
        self._id = self._greeting.id
        self._emulator = LinkEmulator(links, self.turn_over)
        self.set_links(links)

    def set_links(self, links: Links) -> None:
        """Replace all delays, losses and cuts."""
        apply_cuts(self.gate, self._id, links)
        self._emulator.set_links(links)

    async def abandon(self) -> None:
        self._emulator.close()
        await super().abandon()

    def send(self, to: PeerId, message: Any) -> None:
        count_message(self.sent, self._id, to, message)
        super().send(to, message)

    def connected(self, peer: PeerId, greeting: Greeting) -> None:
        event = partial(super().connected, peer, greeting)
        self._emulator.connection_event((peer, self._id), event)

    def lost(self, peer: PeerId) -> None:
        """See EngineRunner. The end of a connection travels over the link, too."""
        self._emulator.connection_event((peer, self._id), partial(super().lost, peer))

    def received(self, sender: PeerId, group: int, message: Any) -> None:
        event = partial(super().received, sender, group, message)
        self._emulator.message((sender, self._id), event)
