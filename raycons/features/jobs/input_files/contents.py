"""How `cluster.map` compares the files among its inputs with those of earlier runs."""

import os
from collections.abc import Sequence
from hashlib import sha256
from typing import Any

from raycons.errors import FileChanged
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.listing import stored_patterns
from raycons.features.jobs.maps.inputs.counts import InputCounts, describe_counts
from raycons.features.jobs.maps.inputs.digests import InputHasher
from raycons.features.jobs.maps.opening import StartOptions
from raycons.features.jobs.maps.storage.input_records import Content

_READ_BYTES = 4 << 20


def comparing_files(options: StartOptions, lists: Sequence[Sequence[File]]) -> StartOptions:
    """Return the options for a map that has these lists of files among its iterables."""
    options = options._replace(patterns=stored_patterns(lists))
    if any(file.compares_content for files in lists for file in files):
        return options._replace(content_of=_content_of)
    return options._replace(describe=_describe_with_advice) if lists else options


def _content_of(given: Any) -> Content | None:
    """`given` is a file, or a tuple with an item of each iterable."""
    items = given if isinstance(given, tuple) else (given,)
    try:
        digest = sha256(b"".join(map(_digest, items))).digest()
    except FileChanged:  # its unit will report it
        return None
    return Content(digest, os.fsencode(next(it.path for it in items if isinstance(it, File))))


def _digest(item: object) -> bytes:
    if not (isinstance(item, File) and item.compares_content):
        return InputHasher(None).digest_input(item).content
    digest = sha256(ascii(item.partitions).encode())
    with item.open() as stream:
        while data := stream.read(_READ_BYTES):
            digest.update(data)
    return digest.digest()


def _describe_with_advice(name: str, counts: InputCounts) -> str:
    advice = '. To skip files whose bytes are unchanged, use raycons.files(..., compare="content")'
    return describe_counts(name, counts) + (advice if counts.changed else "")
