"""The style sheets of the pictures, and the scripts of the players."""

import re
from importlib.resources import files

from raycons.charts.markup import style_sheet


def _read(*names: str) -> str:
    folder = files("raycons.trace")
    return "".join(folder.joinpath(name).read_text(encoding="utf-8") for name in names)


def _script(view: str) -> str:
    """A player in its own scope, because a notebook can contain many."""
    return f"(() => {{\n{_read('player.js', view)}}})();"


SCRIPT = _script("trace.js")
STEPS_SCRIPT, STEPS_STYLE = _script("steps.js"), _read("player.css", "steps.css")

_PAGE, _TIMELINE = _read("player.css", "trace.css"), _read("timeline.css")
_SCOPED = style_sheet(_TIMELINE.partition("\n")[2], "raycons-timeline")  # without its comment
_LIGHT = dict(re.findall(r"(--[\w-]+): light-dark\((#\w+)", _PAGE))

STYLE = _PAGE + _SCOPED  # for browsers
COLOR_SCHEMES = _read("player.css")
THEMED_STYLE = COLOR_SCHEMES + _SCOPED  # for browsers, in a picture of a fixed width
PLAIN_STYLE = re.sub(r"var\((.*?)\)", lambda name: _LIGHT[name[1]], _SCOPED)  # for any SVG reader
