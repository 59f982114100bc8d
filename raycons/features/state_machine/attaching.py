"""The last part of `start(state_machine=...)`: installs the class, upgrades it, or finds it."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import warnings
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.errors import (
    BadArgument,
    ClusterExists,
    MembersMissing,
    NotApplied,
    OutcomeUnknown,
    Unavailable,
    Unsupported,
)
from raycons.features.state_machine.handles import drive
from raycons.features.state_machine.remote import Steps, ask, dormant_error, remote_class
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.cluster.connection import find_live_members
from raycons.runtime.cluster.joining import Connection
from raycons.runtime.cluster.member_actors import find_member_actors
from raycons.runtime.cluster.objects import check_code_can_run
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.contract import STAMPED_FORMAT
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME_FORMAT,
    Call,
    CallOutcome,
    ClassInfo,
    Describe,
    Description,
    Examination,
    Examine,
    FetchResult,
    Install,
    Status,
    TryInstall,
)

if TYPE_CHECKING:
    from raycons.runtime.objects.code.definition import Definition

POLL_S = 0.1
LOOK_S = 1.0  # without an answer, before asking the members why
ADOPTION_S = 10.0
MAX_EDITS = 8  # that an error names


async def attach(
    connection: Connection,
    definition: Definition,
    timeout_s: float,
    replace_archived_log: Callable[[], Awaitable[None]],
) -> None:
    """Have the members run this version of the class.

    Raises what `__upgrade__` raises, and BadArgument if they run other code as this version.
    """
    cluster = connection.cluster_spec
    if not cluster.settings.state_machine:
        raise Unsupported(
            f"cluster {cluster.name!r} was created without a state machine: use another name"
        )
    await _Attachment(connection, definition, timeout_s).run(replace_archived_log)


class _Attachment:
    def __init__(self, connection: Connection, definition: Definition, timeout_s: float) -> None:
        self._client, self._cluster = connection.client, connection.cluster_spec
        self._name, self._timeout_s = self._cluster.name, timeout_s
        self._definition = definition
        self._remote = remote_class(self._cluster.cluster_uuid)

    async def run(self, replace_archived_log: Callable[[], Awaitable[None]]) -> None:
        found = await self._await_determinism(await self._describe_unless_stuck())
        info, installed = found.info or found.dormant, b""
        if info is None or info.version < self._definition.info.version:
            install = await self._operation(info)
            if found.dormant is not None:
                await self._submit(TryInstall(*msgspec.structs.astuple(install)))
                # A new member, or a start from the archive, could not replay the old calls.
                await self._discard_log(found.dormant_call // MAX_PER_STEP)
                await replace_archived_log()
            for line in (await self._submit(install)).splitlines():
                _warn(f"after the upgrade to version {install.info.version}, {line}")
            installed = install.code
            # Another program may have been faster.
            found = await self._await_determinism(await self._describe())
        if found.dormant is not None:
            raise dormant_error(found)
        outcome = await self._drive(ask(Describe(with_code=True), self._timeout_s))
        found = msgspec.msgpack.decode(outcome.value, type=Description)
        if found.info is not None and found.code[0] != installed:
            _check_compatible(self._name, found.info, self._definition.info)
            await in_calling_thread(self._check_unedited, found.info, found.code)

    async def _await_determinism(self, found: Description) -> Description:
        """After an upgrade of raycons, wait a little until the object follows the newest rules."""
        deadline = asyncio.get_running_loop().time() + min(self._timeout_s, ADOPTION_S)
        while found.info is not None and not found.is_deterministic:
            versions = [each.get("newest_version", 0) for each in (await self._statuses()).values()]
            is_late = asyncio.get_running_loop().time() > deadline
            if (
                is_late
                or {"snapshot", "lost"} & {*found.notices}
                or min(versions, default=0) < STAMPED_FORMAT
            ):
                break
            await asyncio.sleep(POLL_S)
            found = await self._describe()
        return found

    async def _discard_log(self, through: int) -> None:
        import ray

        deadline = asyncio.get_running_loop().time() + self._timeout_s
        while behind := [
            id
            for id, status in (await self._statuses()).items()
            if status["state"] == "serving"
            and status["duty"] != "proxy"
            and status["log_first"] <= through
        ]:
            if asyncio.get_running_loop().time() > deadline:
                raise Unavailable.timed_out(
                    f"members {behind} of cluster {self._name!r} are behind; the object was not "
                    "changed: try again"
                )
            for member in (await find_live_members(self._cluster)).values():
                with contextlib.suppress(ray.exceptions.RayError):
                    await member.handle.discard_log.remote(through)
            await asyncio.sleep(POLL_S)

    def _check_unedited(self, info: ClassInfo, bundles: tuple[bytes, ...]) -> None:
        if edits := self._definition.edits(bundles, info.file):
            more = f", and {len(edits) - MAX_EDITS} more" if len(edits) > MAX_EDITS else ""
            raise BadArgument(
                f"cluster {self._name!r} runs other code for version {info.version} of "
                f"{info.name}: in this program, {', '.join(edits[:MAX_EDITS])}{more}. The cluster "
                f"keeps its code and data. To upgrade it, pass version={info.version + 1}. To "
                f"attach without comparing, call raycons.connect({self._name!r})"
            )

    async def _describe_unless_stuck(self) -> Description:
        """Members may elect a leader before they reach a call that needs the old Python."""
        describing = asyncio.ensure_future(self._describe())
        try:
            while not (await asyncio.wait([describing], timeout=LOOK_S))[0]:
                check_code_can_run(await self._statuses())
            return describing.result()
        finally:
            describing.cancel()

    async def _statuses(self) -> dict[int, dict[str, Any]]:
        with contextlib.suppress(MembersMissing):
            if (members := await find_member_actors(self._name)) is not None:
                return await members.statuses()
        return {}

    async def _describe(self) -> Description:
        found: Description = await self._drive(self._remote.describe(self._timeout_s))
        if (info := found.info or found.dormant) is not None:
            _check_compatible(self._name, info, self._definition.info)
        return found

    async def _operation(self, running: ClassInfo | None) -> Install:
        """The operation for these members. Raises if they could not run it."""
        definition = self._definition
        await self._await_format_9()
        made, build = definition.first, definition.for_members
        if running is not None:
            names = (await self._examine(Examine(with_names=True))).names
            made = await in_calling_thread(build := partial(build, names, running.file))
        found = await self._examine(Examine(tuple(made.imports), definition.imported))
        if found.missing:
            made = await in_calling_thread(build, lacking=found.missing)
        if found.package_digest != definition.imported_digest:
            raise BadArgument(
                f"the package {definition.imported} cannot be copied to the members, and they have "
                "another release of it; nothing was changed: stop the cluster, install this "
                "release on every host, and run this program again"
            )
        return made.operation

    async def _await_format_9(self) -> None:
        """A store of 0.9.0 opens at format 8, and the leader raises it once all members answer."""
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        while (self._client.routing.version or 0) < BY_NAME_FORMAT:
            statuses = (await self._statuses()).values()
            if any(each.get("group_version", 0) >= BY_NAME_FORMAT for each in statuses):
                break
            if asyncio.get_running_loop().time() > deadline:
                raise Unavailable.timed_out(
                    f"a member of cluster {self._name!r} has not answered since raycons was "
                    "upgraded; nothing was changed: bring it back or remove it, and try again"
                )
            await asyncio.sleep(POLL_S)

    async def _examine(self, query: Examine) -> Examination:
        try:
            outcome = await self._drive(ask(query, self._timeout_s))
        except Unavailable as error:  # the client sends it only once; see `Examine.is_retry`
            if isinstance(error, TimeoutError):
                raise
            outcome = await self._drive(ask(query, self._timeout_s))
        await self._raise_failure(outcome)
        return msgspec.msgpack.decode(outcome.value, type=Examination)

    async def _submit(self, install: Install) -> str:
        """Returns the warnings."""
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        outcome = await self._client.submit(install, self._timeout_s)
        while outcome.status in (Status.DEFERRED, Status.RESULT_LOST, Status.BUSY):
            left_s = max(POLL_S, deadline - asyncio.get_running_loop().time())
            if outcome.status is Status.BUSY:
                if left_s <= POLL_S:
                    raise Unavailable.timed_out(
                        f"the members of cluster {self._name!r} are still replacing their copies "
                        "of the object; nothing was changed: call start again with a longer timeout"
                    )
                await asyncio.sleep(LOOK_S)  # each attempt puts the code into the log
            try:
                if outcome.status is Status.DEFERRED:
                    steps = ask(FetchResult(outcome.id), left_s)
                    outcome = await drive(steps, self._client, ReadLevel.LINEARIZABLE, left_s)
                else:  # if it has run already, it fails in the same way again, or does nothing
                    outcome = await self._client.submit(install, left_s)
            except NotApplied as error:
                raise OutcomeUnknown.timed_out(
                    f"the members of cluster {self._name!r} have not finished the upgrade to "
                    f"version {install.info.version} within the timeout, but they continue: call "
                    "start again, with a longer timeout"
                ) from error
        await self._raise_failure(outcome)
        return str(outcome.text)

    async def _raise_failure(self, outcome: CallOutcome) -> None:
        if outcome.status:
            call = Call("__upgrade__", b"")
            await self._drive(self._remote.finish(call, outcome, self._timeout_s))

    async def _drive(self, steps: Steps) -> Any:
        return await drive(steps, self._client, ReadLevel.LINEARIZABLE, self._timeout_s)


def _warn(text: str) -> None:
    """Without a registry, Python's default filter shows a warning each time."""
    warnings.warn_explicit(text, RuntimeWarning, __file__, sys._getframe(1).f_lineno, __name__)


def _check_compatible(name: str, running: ClassInfo, wanted: ClassInfo) -> None:
    if running.name != wanted.name:
        raise ClusterExists(
            f"cluster {name!r} replicates a {running.name}, not a {wanted.name}: use another name"
        )
    if running.version > wanted.version:
        raise BadArgument(
            f"cluster {name!r} runs version {running.version} of {running.name}, but this is "
            f"version {wanted.version}: use the newer class, or omit state_machine=. To roll back "
            f"to this class and keep the data, pass version={running.version + 1}. To start over "
            f"and delete the data, call raycons.stop({name!r}, destroy=True)"
        )
