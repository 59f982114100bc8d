"""The SVG elements and the HTML page that all pictures are made of.

Texts and attributes are escaped here. `kind` is an element's CSS class, and `hint` its tooltip.
"""

import html
from typing import Any

from raycons.util.formatting import printable

type Length = float | str  # pixels, or a percentage
type Box = tuple[int, int, int, int]  # left, top, width and height

NAMESPACE = "http://www.w3.org/2000/svg"
FONT = "font-family: Arial, Helvetica, 'Liberation Sans', sans-serif"  # all of the same widths
PAGE_STYLE = ":root { color-scheme: light dark; background: light-dark(#fff, #15191f) }"


def escape(words: str) -> str:
    """The text with escapes for SVG."""
    return html.escape(printable(words))


def element(tag: str, kind: str, *children: str, hint: str = "", **attributes: Any) -> str:
    """An element around other elements. Empty attributes are left out.

    >>> element("circle", "dot", hint="a < b", r=2 / 3, stroke_width=2, fill="")
    '<circle class="dot" r="0.7" stroke-width="2"><title>a &lt; b</title></circle>'
    """
    opening = tag
    for name, value in {"class": kind, **attributes}.items():
        shown = f"{value:.1f}" if isinstance(value, float) else escape(str(value))
        if shown:
            opening += f' {name.replace("_", "-")}="{shown}"'
    content = (f"<title>{escape(hint)}</title>" if hint else "") + "".join(children)
    return f"<{opening}>{content}</{tag}>" if content else f"<{opening}/>"


def group(kind: str, *children: str, **attributes: Any) -> str:
    """Elements that share a class or a tooltip."""
    return element("g", kind, *children, **attributes)


def text(kind: str, x: Length, y: float, words: str, **attributes: Any) -> str:
    """A line of text, whose baseline is at `y`."""
    return element("text", kind, escape(words), x=x, y=y, **attributes)


def rect(kind: str, x: Length, y: float, width: Length, height: Length, **attributes: Any) -> str:
    """A rectangle, from its top left corner."""
    return element("rect", kind, x=x, y=y, width=width, height=height, **attributes)


def line(kind: str, x1: Length, y1: float, x2: Length, y2: float, hint: str = "") -> str:
    """A straight line between two points."""
    return element("line", kind, hint=hint, x1=x1, y1=y1, x2=x2, y2=y2)


def path(kind: str, d: str, **attributes: Any) -> str:
    """A shape; `d` has its drawing commands."""
    return element("path", kind, d=d, **attributes)


def style_sheet(rules: str, kind: str = "") -> str:
    """The font and the rules, one per line. They apply only within a picture of this `kind`.

    In a notebook, a picture is part of the page, whose other elements must keep their style.
    """
    scope = f".{kind} " if kind else ""
    lines = f"text {{ {FONT} }}", *rules.strip().splitlines()
    return "".join(f"{scope}{rule}\n" for rule in lines)


def picture(kind: str, box: Box, style: str, *parts: str, **attributes: Any) -> str:
    """A self-contained picture on a white background. By default, a unit of `box` is a pixel."""
    size: dict[str, Any] = {"width": box[2], "height": box[3], "viewBox": " ".join(map(str, box))}
    parts = f"<style>{style}</style>", rect("paper", *box, fill="#fff"), *parts
    return element("svg", kind, *parts, xmlns=NAMESPACE, **(size | attributes)) + "\n"


def page(title: str, body: str, style: str = PAGE_STYLE) -> str:
    """A complete page around a part of one."""
    return (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{escape(title)}</title>'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<style>{style}</style></head><body>{body}</body></html>\n"
    )


def preformatted(words: str) -> str:
    """Plain text as HTML, with its lines."""
    return f'<pre style="white-space: pre-wrap">{html.escape(words)}</pre>'
