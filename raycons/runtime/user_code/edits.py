"""Decides whether a program's class was edited since another process stored or started it.

A `fingerprint` notices every edit that the class can reach, also in a table of constants. But it
also changes with a value that the program computes in each run, such as the time. So a class counts
as edited only if the text of the program has changed as well.
"""

import sys
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from raycons.runtime.ray_internals.process import is_worker
from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import file_of
from raycons.runtime.user_code.fingerprint import DIGEST_BYTES, fingerprint
from raycons.runtime.user_code.program import is_user_module


class CodeVersion(NamedTuple):
    """The digests of a class. They depend on the version of Python."""

    fingerprint: str  # "": unknown
    text: str  # of the program's files; "" if the class is in none of them, as in a notebook

    def differs_from(self, other: CodeVersion) -> bool:
        """Whether one of the two classes is an edit of the other."""
        if "" in (self.fingerprint, other.fingerprint) or self.fingerprint == other.fingerprint:
            return False
        return not self.text or self.text != other.text


def code_version(kind: type, *settings: Any) -> CodeVersion:
    """The version of a class, with other values on which its behavior depends."""
    ray = sys.modules.get("ray")
    if needs_definition(kind) and ray is not None and ray.is_initialized() and is_worker():
        return CodeVersion("", "")  # Ray has sent a copy, which differs in details
    file = getattr(sys.modules.get(kind.__module__), "__file__", None)
    has_text = bool(file) and file_of(kind) == file
    return CodeVersion(fingerprint((kind, settings)), _text_digest() if has_text else "")


def _text_digest() -> str:
    """The same whichever of the files is the main program, and wherever they are."""
    digests = set()
    modules = [each for each in [*sys.modules.values()] if issubclass(type(each), ModuleType)]
    for module in filter(is_user_module, modules):
        with suppress(OSError):
            text = Path(getattr(module, "__file__", None) or "").read_bytes()
            digests.add(blake2b(text, digest_size=DIGEST_BYTES).digest())
    return blake2b(b"".join(sorted(digests)), digest_size=DIGEST_BYTES).hexdigest()
