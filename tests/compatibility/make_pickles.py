"""Writes the pickles of everything that c3eabea stores or sends by the path of a module.

This program runs with that release, so the names in it never change.
"""

import enum
import inspect
import itertools
import pickle
import sys
import types
import typing
from collections import abc
from functools import partial
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from ray import cloudpickle

from tests.compatibility import pickles
from tests.compatibility.annotations import fields, is_ours, name_of, namespace
from tests.programs.released import Durable

ACTORS = (
    "cluster.batch_coordinator:Coordinator",
    "cluster.batch_tasks:Instance",
    "cluster.gateway_actor:EtcdGateway",
    "cluster.seed:BackupSource",
    "cluster.supervisor:Supervisor",
    "databases.resolver:Resolver",
    "decree.actors:AcceptorActor",
    "decree.actors:LearnerActor",
    "decree.actors:ProposerActor",
    "member.actor:Member",
    "programs.host:Host",
)
FUNCTIONS = (
    "client.copies:with_own_classes",  # the answer of a durable actor imports it
    "client.pickles:_class_named",  # remakes a class of the user's program
    "cluster.batch_tasks:carry_out",
    "cluster.batch_tasks:load",
    "cluster.blocking_steps:run_in_task",
    "cluster.blocking_steps:run_nested",
    "cluster.hosts:_destroy_task",
    "cluster.hosts:_end_orphans_task",
    "cluster.hosts:_mark_task",
    "cluster.hosts:_renew_task",
    "cluster.hosts:look_here",
    "cluster.listing:_stored_task",
    "cluster.lost_settings:origins_here",
    "cluster.revival:_call",
    "databases.conflicts:conflict_of",  # remakes the conflict of a database
    "decree.hosts:_read_here",
    "decree.hosts:_remove_here",
)
# Programs get these from calls, and store them or return them from tasks.
RESULTS = (
    "batches.progress:Progress",
    "client.claimants:Claimant",
    "client.entries:Entry",
    "client.entries:Outcome",
    "client.foreign:Unreadable",
    "client.queues:Length",
    "client.queues:Queued",
    "client.queues:Schedule",
    "client.queues:SetAside",
    "client.watch:Change",
    "cluster.backup:Backup",
    "cluster.batches:FailedUnit",
    "cluster.listing:ClusterSummary",
    "cluster.status:ClusterStatus",
    "programs.listing:DurableActorInfo",
)
ERRORS = (  # besides those of `raycons.errors`
    "batches.worker:CannotRun",
    "cluster.creation:_Doubtful",
    "databases.participants:Away",
    "databases.participants:EndedOtherwise",
    "databases.sessions:NotBegun",
    "programs.storage:Superseded",
)

_numbers = itertools.count(1000)


def find(name: str) -> Any:
    return resolve_name(f"raycons.{name}")


def example(kind: Any) -> Any:
    """A value of this type, in which all numbers and texts differ."""
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):
        return example(arguments[0])
    if origin is typing.Literal:
        return arguments[-1]
    if origin is typing.Annotated:
        return example(arguments[0])
    if origin in (dict, abc.Mapping):
        return {example(arguments[0]): example(arguments[1])}
    if origin in (tuple, list, set, frozenset, abc.Sequence, abc.Collection):
        make = tuple if inspect.isabstract(origin) else origin
        return make(example(each) for each in arguments if each is not ...)
    if hasattr(kind, "__supertype__"):
        return example(kind.__supertype__)
    if kind in (int, float, str, bool):
        return kind(next(_numbers))
    if kind is bytes:
        return b"%d" % next(_numbers)
    if isinstance(kind, enum.EnumType):
        return [*kind][-1]
    if inspect.isclass(kind) and fields(kind):
        return _record(kind)
    return None


def _record(kind: Any) -> Any:
    hints = _hints(kind)
    parameters = inspect.signature(kind).parameters
    try:
        return kind(**{name: example(hints[name]) for name in parameters})
    except ValueError, AssertionError:  # it checks its values
        required = [name for name, each in parameters.items() if each.default is each.empty]
        return kind(**{name: example(hints[name]) for name in required})


def _hints(thing: Any) -> dict[str, Any]:
    return typing.get_type_hints(thing, localns=namespace(thing.__module__))


def _types_in(hint: Any, found: dict[str, Any]) -> None:
    """Add the classes of raycons that a value of this type can contain."""
    for argument in typing.get_args(hint):
        _types_in(argument, found)
    if inspect.isclass(hint) and is_ours(hint) and name_of(hint) not in found:
        found[name_of(hint)] = hint
        for each in (*_hints(hint).values(), *filter(is_ours, hint.__subclasses__())):
            _types_in(each, found)


def calls() -> dict[str, Any]:
    """Tasks and methods of actors with the number of their arguments, and all values."""
    functions = [*map(find, FUNCTIONS)]
    for actor in map(find, ACTORS):
        methods = inspect.getmembers(actor, inspect.isfunction)
        functions += [each for name, each in methods if name[0] != "_" or name == "__init__"]
    made, kinds = {}, {}
    for function in functions:
        hints = _hints(function)
        parameters = inspect.signature(function).parameters.values()
        count = sum(each.kind <= each.POSITIONAL_OR_KEYWORD for each in parameters)
        made[f"call {name_of(function)}"] = function, count
        for hint in hints.values():
            _types_in(hint, kinds)
    for name in RESULTS:
        _types_in(find(name), kinds)
    for name, kind in kinds.items():
        if issubclass(kind, enum.Enum):
            made[f"value {name}"] = [*kind]
        elif not issubclass(kind, Exception):
            made[f"value {name}"] = _record(kind)
    return made


def errors() -> dict[str, Any]:
    kinds = [*vars(find("errors")).values(), *map(find, ERRORS)]
    return {
        f"error {name_of(kind)}": kind("the message")
        for kind in kinds
        if inspect.isclass(kind) and issubclass(kind, Exception)
    }


def handles() -> dict[str, Any]:
    charter = example(find("cluster.fleet:Charter"))
    settings, mark = find("client.settings:ClientSettings")(), find("client.nearby:Mark")(7)
    passport = find("cluster.passport:Passport").of(charter, settings, mark)
    cluster = find("cluster.passing:arrived_cluster")(passport)
    async_cluster = find("cluster.passing:ArrivedCluster")(passport)
    codec = find("client.codecs:plain")()
    return {
        **pickles.handles_of(cluster, async_cluster),
        "passport inside a step": passport._replace(steps=example(find("cluster.nesting:Runs"))),
        "async kv": find("cluster.passing:ArrivedKv")(passport, codec),
        "async ticket": find("cluster.passing:arrived_async_ticket")(passport, "mails", 5, codec),
        "durable actor": find("DurableActor")(
            "prod", "gpu", "Account", ("spend",), None, 1, {"spend": {"num_returns": 2}}
        ),
    }


def stored() -> dict[str, Any]:
    durable = Durable.options(name="gpu", cluster="prod")
    entry = example(find("client.entries:Entry"))
    database = "host=db.invalid dbname=shop user=ada"
    return {
        "revival of batches": partial(find("cluster.batch_coordinator:run_coordinator"), "prod"),
        "revival of transactions": partial(find("databases.resolver:run_resolver"), "prod"),
        "revival of a durable actor": durable._find_again,
        "entries": find("client.entries:Entries")([entry], 7, 1, False),
        "map in a durable actor": find("programs.maps:_stored")("rates", 3),
        "participant postgres": find("databases.postgres:Postgres")(database, "id", b"password"),
        "participant cluster": find("databases.other_clusters:OtherCluster")("other"),
    }


def main(file: Path) -> None:
    with pickles.without_ray():
        things = calls() | errors() | handles() | stored()
        made = {name: (cloudpickle.dumps(it), pickles.leaves(it)) for name, it in things.items()}
        for name in ACTORS:
            made[f"actor raycons.{name}"] = pickles.of_actor_class(name), {}
    file.write_bytes(pickle.dumps(made))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
