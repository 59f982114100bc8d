"""Fetches web pages and embeds their text, in two stages that run at the same time.

    pip install sentence-transformers
    python examples/parse_and_embed.py https://docs.python.org/3/ https://docs.ray.io/

The second stage begins with the first page. After a kill, both go on where they were.
"""

import re
import sys
from urllib.request import urlopen

from models import Embedder

import raycons


def parse(url: str) -> tuple[str, str]:
    """A page's address, and its text without tags."""
    with urlopen(url) as page:
        return url, " ".join(re.sub(r"<[^>]*>", " ", page.read().decode(errors="replace")).split())


cluster, urls = raycons.start("examples"), sys.argv[1:]
pages = cluster.map(
    "parse", parse, urls, key=str, concurrency=10, parallel=1, at_most=30, attempts=3
)
vectors = cluster.map("index", Embedder, pages, key=lambda page: page[0], batch_size=32)
for url, vector in zip(urls, vectors, strict=True):
    print(url, vector[:2].round(2))
