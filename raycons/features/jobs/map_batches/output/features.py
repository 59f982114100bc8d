"""Keeps Hugging Face's features true: they describe each column in the schema's metadata."""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import pyarrow as pa

_KEY = b"huggingface"


def without_stale_features(schema: pa.Schema, given: pa.Schema) -> pa.Schema:
    """Drop the features that a result inherits for columns which it lacks, or has retyped."""
    if not (features := _features(schema)) or features != _features(given):
        return schema
    before = dict(zip(given.names, given.types, strict=True))
    same = {it.name for it in schema if it.type in (before.get(it.name), pa.null())}
    kept = {name: it for name, it in features.items() if name in same}
    return schema if kept == features else schema.with_metadata(schema.metadata | _entry(kept))


def shared_features(schemas: Sequence[pa.Schema]) -> dict[bytes, bytes]:
    """Return the metadata for the features that all schemas agree on."""
    first, *others = map(_features, schemas)
    kept = {name: it for name, it in first.items() if all(it == each.get(name) for each in others)}
    return _entry(kept) if kept else {}


def _features(schema: pa.Schema) -> dict[str, Any]:
    with suppress(KeyError, TypeError, ValueError):
        return dict(json.loads(schema.metadata[_KEY])["info"]["features"])
    return {}


def _entry(features: dict[str, Any]) -> dict[bytes, bytes]:
    return {_KEY: json.dumps({"info": {"features": features}}).encode()}
