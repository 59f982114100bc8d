"""Reads the recordings of a synod from all hosts, and deletes its data there."""

import shutil

from raycons.runtime.cluster.hosts import destroy_here, on_every_node
from raycons.runtime.single_paxos.messaging import synod_directory
from raycons.runtime.single_paxos.recording import read_recordings
from raycons.runtime.single_paxos.spec import SynodSpec


async def recordings_everywhere(spec: SynodSpec) -> dict[str, bytes]:
    """The recordings on all running hosts by file name, including those of ended actors.

    Raises Unavailable if Ray does not list the hosts.
    """
    answers = await on_every_node(_read_here, (spec,))
    return {name: content for files in answers.values() for name, content in (files or {}).items()}


async def remove_everywhere(spec: SynodSpec) -> None:
    """Delete the stores and recordings on all running hosts, after the actors were killed.

    Raises StoreError if a disk fails, StoreLocked if an actor does not end, and Unavailable if Ray
    does not list the hosts.
    """
    await on_every_node(_remove_here, (spec,))


def _read_here(spec: SynodSpec, node: str) -> dict[str, bytes]:
    return read_recordings(synod_directory(spec))


def _remove_here(spec: SynodSpec, node: str) -> None:
    destroy_here(spec.name, spec.settings.path, spec.uuid)
    shutil.rmtree(synod_directory(spec), ignore_errors=True)
