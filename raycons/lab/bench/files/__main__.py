"""Runs `program`, whose messages must not be classes of `__main__`."""

from raycons.lab.bench.files.program import main

if __name__ == "__main__":
    main()
