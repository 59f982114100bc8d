"""Asks a flaky API many questions, a hundred at a time: one for each line of a file.

    pip install aiohttp
    python examples/ask.py http://localhost:8000/ask questions.txt

A call that fails or hangs is tried again. No stored answer is paid for twice, whatever is killed.
"""

import sys
from functools import partial
from pathlib import Path

from models import ask

import raycons

url, lines = sys.argv[1], Path(sys.argv[2]).read_text().splitlines()
prompts = [*dict.fromkeys(filter(None, lines))]  # each key may occur only once
calls = {"parallel": 1, "concurrency": 100}
retries = {"at_most": 30, "attempts": 5, "delay": [1, 2, 4], "errors": "return"}

cluster = raycons.start("examples")
answers = cluster.map("ask", partial(ask, url), prompts, key=str, **calls, **retries)
for prompt, answer in zip(prompts, answers, strict=True):
    print(f"{prompt}: {answer}")
