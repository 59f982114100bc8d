"""Executes notebooks, and keeps only the output that readers need."""

import base64
import html
import os
import re
from pathlib import Path
from unittest import mock

import nbformat
from nbformat import NotebookNode
from nbmake.nb_run import NotebookRun

NOTEBOOKS = sorted((Path(__file__).parents[2] / "notebooks").glob("*.ipynb"))
CELL_S = 300  # that a cell may take on a busy machine
METADATA = {
    "kernelspec": {"display_name": "Python 3", "language": "python", "name": "python3"},
    "language_info": {"name": "python"},
}
ALTERNATIVE = re.compile(r'aria-label="([^"]*)"|<title>([^<]*)</title>')  # a picture in words


def execute(path: Path, home: Path) -> NotebookNode:
    """A notebook with what its cells give now, as on a host where no Ray runs.

    Args:
        path: of the notebook.
        home: a directory for the data, and for what a kernel leaves behind.

    Raises RuntimeError where a cell fails.
    """
    environment = {
        "RAY_ADDRESS": "local",  # there may be one after all
        "RAYCONS_HOME": str(home),
        "RAY_USAGE_STATS_ENABLED": "0",
        "IPYTHONDIR": str(home),
        "JUPYTER_RUNTIME_DIR": str(home),
    }
    with mock.patch.dict(os.environ, environment):
        done = NotebookRun(path, CELL_S).execute()
    if done.error is not None:
        raise RuntimeError(f"{path.name}: {done.error.summary}\n{done.error.trace}")
    return done.nb


def cleaned(notebook: NotebookNode) -> NotebookNode:
    """The same without a trace of where and when it ran, and with pictures that GitHub shows."""
    notebook.metadata = nbformat.from_dict(METADATA)
    for cell in notebook.cells:
        cell.metadata = NotebookNode()
        if "outputs" in cell:
            outputs = map(_without_ray_logs, cell.outputs)
            cell.outputs = [each for each in outputs if not _is_transient(each)]
        for output in cell.get("outputs", []):
            svg = output.get("data", {}).get("image/svg+xml")
            if svg is not None:
                output.data = _as_image(svg)
            elif output.get("data", {}).get("text/html", "").startswith("<iframe"):
                output.data = _without_host(output.data["text/html"])
    return notebook


def _without_ray_logs(output: NotebookNode) -> NotebookNode:
    """The output without the lines that Ray prints when a worker dies."""
    if "text" in output:
        output.text = re.sub(r"(?m)^\S*\(raylet\).*\n*", "", output.text)
    return output


def _is_transient(output: NotebookNode) -> bool:
    """Whether it is a log, or the blank that a progress bar leaves."""
    text = output.get("data", {}).get("text/plain", "").strip()
    is_progress = output.output_type == "display_data" and not text
    return is_progress or output.get("name") == "stderr" or output.get("text") == ""


def _without_host(report: str) -> NotebookNode:
    """A benchmark report without the name, address and folders of its host."""
    report = re.sub(r"[\w.-]+ \(\d+(\.\d+){3}\)", "this host", report)
    report = re.sub(r", /\S+", "", report)
    return NotebookNode({"text/html": report, "text/plain": "A benchmark report"})


def _as_image(svg: str) -> NotebookNode:
    """A picture that keeps its style: GitHub takes that out of an SVG that is part of the page."""
    words = html.unescape("".join(ALTERNATIVE.findall(svg)[0]))
    source = f"data:image/svg+xml;base64,{base64.b64encode(svg.encode()).decode()}"
    image = f'<img alt="{html.escape(words)}" src="{source}">'
    return NotebookNode({"text/html": image, "text/plain": words})
