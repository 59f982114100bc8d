"""Pickles a result of `check` into the given file, using only what 0.4.0 offered."""

import sys
from pathlib import Path

import cloudpickle

from raycons.lab import Raft, check


class CommitsAlone(Raft):
    def is_commit_quorum(self, members: object, voters: object) -> bool:
        return bool(members)


if __name__ == "__main__":
    result = check(CommitsAlone, seeds=1)
    Path(sys.argv[1]).write_bytes(cloudpickle.dumps((result, result.violations[0].program)))
