"""Measures and writes the named tables; all, if none is named."""

from __future__ import annotations

import sys

from tools.figures.benches import ROOT, Benches
from tools.figures.pages import table_text, with_headline, with_table
from tools.figures.tables import TABLES

if unknown := [name for name in sys.argv[1:] if name not in TABLES]:
    raise SystemExit(f"there is no table {unknown[0]!r}, only {', '.join(TABLES)}")
benches, page, readme = Benches(), ROOT / "docs/reference/measuring.md", ROOT / "README.md"
for name in sys.argv[1:] or TABLES:
    table = table_text(name, benches, benches.origin)
    page.write_text(with_table(page.read_text(), name, table))
    if name == "headline":
        readme.write_text(with_headline(readme.read_text(), page.read_text()))
benches.forget()
