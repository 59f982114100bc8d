"""Sends each row of a JSON Lines file to an API, and exports the rows with their labels.

    pip install 'raycons[data]' requests
    python examples/annotate.py http://localhost:8000/label reviews.jsonl annotated.jsonl

If the API goes down, the job waits for it. If you kill this program or append rows to the file, run
it again: it requests only the missing labels.
"""

import sys
from pathlib import Path

import requests

import raycons


def annotate(batch: dict, url: str) -> dict:
    """Label one row. With `batch_size=1`, a failed request never repeats another row's."""
    response = requests.post(url, json={"text": batch["text"][0]}, timeout=30)
    response.raise_for_status()
    return {**batch, "label": [response.json()["label"]]}


url, source, target = sys.argv[1:]
with raycons.start("prod") as cluster:
    job = cluster.map_batches(
        "annotate",
        annotate,
        source,
        output=Path(target).with_suffix(""),  # the folder that holds the progress
        fn_args=[url],
        batch_size=1,
        parallel=1,
        concurrency=8,  # one worker, with eight requests in flight
        compare="content",  # after the file changes, reuse the results of its unchanged rows
    )
    job.watch()
    job.export(target)
