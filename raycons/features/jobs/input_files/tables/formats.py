"""The format and the compression of a file, by its name; which files are tables."""

import importlib.util
import re
from typing import Literal

from raycons.errors import BadArgument, Unsupported
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.listing import Files, Source, files, in_given_order
from raycons.features.jobs.input_files.tables.lakehouses import check_loose

Format = Literal["parquet", "jsonl", "csv"]

_FORMATS: dict[str, Format] = {
    "parquet": "parquet",
    "parq": "parquet",
    "pq": "parquet",
    "jsonl": "jsonl",
    "ndjson": "jsonl",
    "json": "jsonl",
    "csv": "csv",
    "tsv": "csv",
}
_COMPRESSIONS = ("gz", "gzip", "bz2", "xz", "zst", "zstd", "lz4")
# Hugging Face writes these next to the data.
_DESCRIPTIONS = ("dataset_info.json", "dataset_infos.json", "dataset_dict.json")
# Files that describe a dataset, and have none of its rows.
_COMPANION = re.compile(
    r"((?i:readme|licen[cs]e|(md5|sha\d+|check)sums?)|LICEN[CS]E-[A-Z]+"
    r"|COPYING|NOTICE|CITATION|AUTHORS|CHANGELOG)(?i:\.(md|txt|rst|html|pdf|cff|bib))?"
    r"|(?i:(readme[-_.]\w+|changelog)\.(md|rst)|manifest|(metadata|schema)\.ya?ml"
    r"|.*\.(md5|sha\d+|dvc|csv\.metadata))"
)
EXPECTED = (
    "expected .parquet, .jsonl, .json, .csv or .tsv (text may be compressed as .gz, .bz2, .xz, "
    ".zst or .lz4)"
)


def require_pyarrow() -> None:
    """Raise Unsupported unless pyarrow is installed."""
    if importlib.util.find_spec("pyarrow") is None:
        raise Unsupported(
            "tables need pyarrow: pip install 'raycons[data]' here and on all Ray nodes"
        )


def is_compressed(file: File) -> bool:
    """Whether its name says that the file is compressed as a whole; Parquet never is."""
    return file.name.lower().rpartition(".")[2] in _COMPRESSIONS and format_of(file) != "parquet"


def format_of(file: File) -> Format | None:
    """None if it is no table. Hive and Athena write Parquet without a suffix.

    >>> [format_of(File(name, 0, "")) for name in ("/A.CSV.GZ", "/000000_0", "/README.md")]
    ['csv', 'parquet', None]
    """
    _, *suffixes = file.name.lower().split(".")
    if not suffixes:
        return "parquet"
    if suffixes[-1] in _COMPRESSIONS:
        suffixes.pop()
    return _FORMATS.get(suffixes[-1]) if suffixes else None


def list_tables(source: Source, timeout: float | None = None) -> Files:
    """As `raycons.files`, without what lies beside the tables of a folder, such as a README.

    Raises BadArgument if any other file is no table, and Unsupported without pyarrow.
    """
    require_pyarrow()
    if any(hasattr(type(source), name) for name in ("columns", "column_names")):
        raise BadArgument(
            f"inputs must be file paths, not {type(source).__name__}. Save it as Parquet, "
            "for example with to_parquet() or write_parquet(), and pass the path. For values in "
            "memory, use cluster.map"
        )
    found = files(source, timeout=timeout)
    metadata = check_loose(found, (each for each in found if format_of(each) == "parquet"))
    described = {it for it in found if it.name in _DESCRIPTIONS and found.matches(it.path)}
    states = {it.path.removesuffix(it.name) + "state.json" for it in described}
    described |= {each for each in found if each.path in states} | {*metadata}
    tables = [each for each in in_given_order(found) if format_of(each) and each not in described]
    if any("." in each.name for each in tables):  # then `LICENSE` is no Parquet file
        tables = [each for each in tables if "." in each.name or _begins_as_parquet(each)]
    others = sorted(set(found) - set(tables))
    named = [each for each in others if not found.matches(each.path)]
    if named or not tables:
        raise BadArgument(
            f"{(named or others)[0]} is not a table: {EXPECTED}. For other files, use "
            "cluster.map with raycons.files"
        )
    if unread := [
        it for it in others if it.size and it not in described and not _COMPANION.fullmatch(it.name)
    ]:
        root = next(it.root for it in found.patterns if Files((), [it]).matches(unread[0].path))
        suffix = "".join(tables[0].name.rpartition(".")[1:]) * ("." in tables[0].name)
        raise BadArgument(
            f"the job would leave out {Files(unread)!r}: {EXPECTED}. Convert or rename such files, "
            f"or select the others with a list or a pattern, such as {f'{root}/**/*{suffix}'!r}"
        )
    return Files(tables, found.patterns)


def _begins_as_parquet(file: File) -> bool:
    with file.open() as stream:
        return stream.read(4) == b"PAR1"
