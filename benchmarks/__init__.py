"""The benchmark suite; see the README in this folder."""
