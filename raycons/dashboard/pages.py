"""A view as HTML or JSON. Each template escapes all that it prints."""

import json
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from typing import Any

import jinja2
import msgspec
from markupsafe import Markup

from raycons.charts.style import COLOURS, PLOTS
from raycons.dashboard import charts
from raycons.dashboard.attention import lacks_workers
from raycons.dashboard.documents import Page
from raycons.dashboard.parameters import url
from raycons.runtime.cluster.status import format_machines
from raycons.runtime.member.monitoring.message_text import format_term
from raycons.util.formatting import (
    counted,
    format_bytes,
    format_job_state,
    format_number,
    format_span,
    printable_lines,
)

ASSETS = {"style.css": "text/css", "live.js": "text/javascript", "icon.svg": "image/svg+xml"}


def as_html(view: str, page: Page[Any], query: Mapping[str, str]) -> str:
    """The whole page of a view; `query` has the parameters of its URL."""
    template = _templates().get_template(f"{view}.html")
    return template.render(view=view, page=page, data=page.data, query=query)


def as_json(document: object) -> str:
    """A document as JSON. Bytes of a name that are not UTF-8 become escaped surrogates."""
    return json.dumps(msgspec.to_builtins(document))


def load_templates() -> None:
    """Compile all templates now, and not for the first request of each view."""
    for name in _templates().list_templates():
        _templates().get_template(name)


@cache
def asset(name: str) -> str:
    """The text of one of `ASSETS`."""
    text = (files("raycons.dashboard") / "static" / name).read_text(encoding="utf-8")
    return COLOURS + PLOTS + text if name == "style.css" else text


@cache
def _templates() -> jinja2.Environment:
    templates = jinja2.Environment(
        loader=jinja2.PackageLoader("raycons.dashboard"),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        finalize=_printable,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    templates.filters.update(
        duration=format_span,
        counted=counted,
        hosts=format_machines,
        job_state=format_job_state,
        number=format_number,
        size=format_bytes,
        term=format_term,
        whole="{:,}".format,
    )
    templates.globals.update(url=url, charts=charts, lacks_workers=lacks_workers)
    return templates


def _printable(value: object) -> object:
    """Escape what would reorder the text around it, or cannot be encoded."""
    if isinstance(value, Markup) or not isinstance(value, str) or value.isprintable():
        return value
    return printable_lines(value)
