"""Measures and writes the named tables, or all, and then copies figures into the README.

The name `readme` alone measures nothing, and only copies.
"""

import sys

from tools.figures.benches import ROOT, Benches, etcd_version
from tools.figures.pages import page_of, table_text, with_table
from tools.figures.readme import with_figures
from tools.figures.tables import TABLES, WITH_ETCD

names = [name for name in sys.argv[1:] or TABLES if name != "readme"]
if unknown := [name for name in names if name not in TABLES]:
    raise SystemExit(f"there is no table {unknown[0]!r}, only {', '.join(TABLES)}")
manual, readme = ROOT / "docs/reference/benchmark-results.md", ROOT / "README.md"
if names:
    etcd = f"etcd {etcd_version()}" if WITH_ETCD.intersection(names) else ""
    benches = Benches(etcd)
    for name in names:
        origin = f"{benches.origin}, {etcd}" if name in WITH_ETCD else benches.origin
        page, table = page_of(name), table_text(name, benches, origin)
        page.write_text(with_table(page.read_text(), name, table))
    benches.forget()
readme.write_text(with_figures(readme.read_text(), manual.read_text()))
