"""Sphinx's settings for `make docs`.

The pages are plain Markdown, so that they read well in the repository. What only the site needs is
added while Sphinx reads them: the navigation, and the names of the API for the search.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sphinx.application import Sphinx

PYPROJECT = Path(__file__).parent.parent / "pyproject.toml"

project = "raycons"
release = tomllib.loads(PYPROJECT.read_text(encoding="utf-8"))["project"]["version"]
extensions = ["myst_parser"]
myst_heading_anchors = 4  # the same anchors as on GitHub
highlight_language = "text"
html_theme = "furo"
html_title = f"raycons {release}"
html_show_copyright = False
html_copy_source = False
html_search_scorer = str(Path(__file__).with_name("scorer.js"))


def navigation(contents: str) -> Iterator[str]:
    """A hidden table of contents for each section of `index.md` that links to pages."""
    for section in contents.split("\n## ")[1:]:
        caption = section.partition("\n")[0]
        if pages := "\n".join(re.findall(r"^\| \[.*?\]\((\S+)\.md\)", section, re.MULTILINE)):
            yield f"```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```"


def api_index(folder: Path) -> Iterator[str]:
    """Links to all names on the pages that `reference.py` has written into `folder`."""
    for path in sorted(folder.rglob("*.html")):
        page = path.relative_to(folder).as_posix()
        text = path.read_text(encoding="utf-8")
        if names := re.findall(r'<a class="headerlink" href="#([\w.]+)"', text):
            yield f"## {page.removesuffix('.html').replace('/', '.')}"
            by_owner: dict[str, list[str]] = {}
            for name in names:
                owner, _, member = name.partition(".")
                label = f"<code>{member}</code>" if member else f"<b>{owner}</b>"
                by_owner.setdefault(owner, []).append(f'<a href="../api/{page}#{name}">{label}</a>')
            yield from (f"<p>{' '.join(links)}</p>" for links in by_owner.values())


def extend(app: Sphinx, page: str, source: list[str]) -> None:
    """Add to a page what only the site has."""
    # The pages from the top of the repository lie beside `index.md` here.
    if page.isupper():
        source[0] = source[0].replace("](docs/", "](")
    source[0] = re.sub(r"\.\./(?=[A-Z]+\.md)", "", source[0])
    if page == "index":
        source[0] = "\n\n".join([source[0], *navigation(source[0])])
    elif page == "reference/api":
        source[0] = "\n\n".join([source[0], *api_index(Path(app.outdir) / "api")])


def setup(app: Sphinx) -> None:
    """Sphinx calls this at its start."""
    app.connect("source-read", extend)
