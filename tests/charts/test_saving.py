"""Saved pictures need no browser."""

import re
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raycons.charts import Chart
from raycons.charts.saving import save_picture
from raycons.errors import BadArgument
from raycons.lab import Figure
from raycons.trace import Trace
from tests.charts.test_charts import RUN, SVG

PICTURES = [Chart(RUN), Trace(RUN), Figure("title", "x", "y", {"line": [(0, 1), (1, 2)]})]


def assert_is_plain(svg: str) -> None:
    """It has a size, a background, and nothing that rsvg or CairoSVG would get wrong."""
    picture = ElementTree.fromstring(svg)
    assert picture.attrib["width"].isdigit() and picture.attrib["height"].isdigit()
    assert next(picture.iter(f"{SVG}rect")).get("fill") == "#fff"
    assert not re.search(r"var\(|light-dark|@media|paint-order|font:|\{[^}]*\{|narrow", svg)


@pytest.mark.slow
@pytest.mark.parametrize("picture", PICTURES, ids=lambda picture: type(picture).__name__)
def test_a_picture_is_saved_in_each_format(picture: Chart | Trace | Figure, tmp_path: Path) -> None:
    for name, magic in {"a.svg": b"<svg", "a.PNG": b"\x89PNG", "a.pdf": b"%PDF"}.items():
        picture.save(tmp_path / name)
        assert (tmp_path / name).read_bytes().startswith(magic)
    assert_is_plain((tmp_path / "a.svg").read_text(encoding="utf-8"))
    assert re.search(rb"Arial|Helvetica|LiberationSans", (tmp_path / "a.pdf").read_bytes())


def test_only_png_and_pdf_need_the_extra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "vl_convert", None)
    save_picture("<svg/>", tmp_path / "a.svg")
    with pytest.raises(BadArgument, match=r"raycons\[pictures\]"):
        save_picture("<svg/>", tmp_path / "a.png")
