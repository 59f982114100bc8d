"""Refuses the folders of Delta Lake and Iceberg tables that may also hold deleted rows."""

import gzip
import json
import posixpath
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from raycons.errors import BadArgument, FileUnreachable
from raycons.features.buckets.addresses import is_in_cloud
from raycons.features.jobs.input_files import buckets, folders
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.listing import Files
from raycons.features.jobs.input_files.patterns import Pattern

_MAX_BUCKET_FOLDERS = 16  # each costs a request
_MAX_COMMITS = 1000  # likewise
_PARTITIONS = re.compile(r"(/[^/]+=[^/]*)+$")
_DELTA = "a Delta Lake", "deltalake.DeltaTable(path).file_uris()"
_ICEBERG = "an Iceberg", "[task.file.file_path for task in table.scan().plan_files()]"


def check_loose(found: Files, parquet_files: Iterable[File]) -> list[File]:
    """Raise BadArgument if a folder or a pattern has matched the data files of such a table.

    Return the metadata files of the accepted Iceberg tables, which look like inputs.
    """
    parquet_files = list(parquet_files)
    by_folder = {_PARTITIONS.sub("", posixpath.dirname(it.path)): it for it in parquet_files}
    if not (matched := [folder for folder, it in by_folder.items() if found.matches(it.path)]):
        return []
    roots = dict.fromkeys([*(each.root.rstrip("/") for each in found.patterns), *matched])
    tables = set()  # that may be Iceberg's
    for number, root in enumerate(roots):
        if number < _MAX_BUCKET_FOLDERS or not is_in_cloud(root):
            log = _list(root, "_delta_log", "*.json")
            if log and not _are_current(parquet_files, root, log):
                raise _refusal(root, *_DELTA)
            table, is_data, _ = f"{root}/".rpartition("/data/")
            if is_data and table != root.partition("/")[0] + "/":  # not the bucket's own name
                tables.add(table)
    metadata = []
    for table in sorted(tables):
        if versions := _list(table, "metadata", "*.metadata.json"):
            inside = [it for it in parquet_files if it.path.startswith(f"{table}/")]
            others = [it for it in inside if not it.path.startswith(f"{table}/data/")]
            statistics = [it for it in others if it.path.startswith(f"{table}/metadata/")]
            if others != statistics or not _is_append_only(table, versions):
                raise _refusal(table, *_ICEBERG)
            metadata += _list(table, "metadata", "*")
    return metadata


def _list(root: str, folder: str, *names: str) -> list[File]:
    place = buckets if is_in_cloud(root) else folders
    with suppress(FileUnreachable):  # the user may have access to the inputs only
        return [File(*each) for each in sorted(place.walk(Pattern(f"{root}/{folder}", names)))]
    return []


def _are_current(files: Iterable[File], root: str, log: Sequence[File]) -> bool:
    """Whether a Delta table's whole log shows that these files were appended and never changed."""
    if len(log) > _MAX_COMMITS or any(it.name != f"{n:020}.json" for n, it in enumerate(log)):
        return False
    added = set()
    try:
        for action in (json.loads(line) for it in log for line in it.read_bytes().splitlines()):
            add = action.get("add") or {}
            settings = (action.get("metaData") or {}).get("configuration") or {}
            is_renamed = settings.get("delta.columnMapping.mode", "none") != "none"
            if action.get("remove") or add.get("deletionVector") or is_renamed:
                return False
            added.add(f"{root}/{unquote(add.get('path', ''))}")
    except FileUnreachable, ValueError, AttributeError:
        return False
    return all(it.path in added for it in files if it.path.startswith(f"{root}/"))


def _is_append_only(table: str, versions: Sequence[File]) -> bool:
    """Whether an Iceberg table's newest metadata shows that all files in its folder are current.

    Only its Avro manifests name the files, so this compares their number and size. That also
    detects the files of a failed write, a rollback or another branch.
    """
    sizes = [each.size for each in _list(table, "data", "**", "*.parquet")]
    try:
        data = max(versions, key=_version_of).read_bytes()
        metadata = json.loads(gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data)
        summaries = {it["snapshot-id"]: it["summary"] for it in metadata["snapshots"]}
        current = summaries[metadata["current-snapshot-id"]]
        fields = {it["schema-id"]: {*_fields(it)} for it in metadata.get("schemas", ())}
        return (
            all(it["operation"] == "append" for it in summaries.values())
            and all(it <= fields[metadata["current-schema-id"]] for it in fields.values())
            and not int(current.get("total-delete-files", 0))
            and int(current["total-data-files"]) == len(sizes)
            and int(current.get("total-files-size", sum(sizes))) == sum(sizes)
        )
    except FileUnreachable, OSError, EOFError, zlib.error, ValueError, KeyError, TypeError:
        return False


def _version_of(metadata: File) -> int:
    """Return the 7 of `v7.metadata.json` or `00007-<uuid>.metadata.json`; raises ValueError."""
    return int(re.split("[-.]", metadata.name)[0].removeprefix("v"))


def _fields(schema: Any) -> Iterator[tuple[int, str]]:
    """Yield the id and the name of each field of an Iceberg schema, including the nested ones."""
    if isinstance(schema, dict):
        if "name" in schema:
            yield schema["id"], schema["name"]
        for each in (*schema.values(), *schema.get("fields", ())):
            yield from _fields(each)


def _refusal(root: str, kind: str, listing: str) -> BadArgument:
    return BadArgument(
        f"{root} is {kind} table, whose folder also holds deleted and outdated rows. Pass "
        f"the list of its current files: {listing}. If the table has deletion vectors, "
        "delete files or renamed columns, export it to Parquet instead"
    )
