"""A figure contains everything that it needs."""

from xml.etree import ElementTree

import pandas as pd
import pytest

from raycons.errors import BadArgument
from raycons.lab.report.figure import Figure

SVG = "{http://www.w3.org/2000/svg}"


def test_it_has_its_title_its_lines_and_their_names() -> None:
    lines = {"read <here>": [(0.0, 1.0), (2.0, 3.0)], "read there": [(0.0, 2.0), (2.0, 2.0)]}
    figure = Figure("How old?", "seconds", "age, s", lines, moments=[1.0])
    picture = ElementTree.fromstring(figure._repr_svg_())
    texts = [element.text for element in picture.iter(f"{SVG}text")]
    assert {"How old?", "seconds", "age, s", "read <here>", "read there"} <= {*texts}
    drawn = [element.get("class") for element in picture.iter(f"{SVG}path")]
    assert drawn.count("moment") == 1
    assert drawn.count("line") == 4  # and each again in the legend


@pytest.mark.parametrize(("from_zero", "highest"), [(False, "100"), (True, "80")])
def test_a_wide_span_is_shown_in_logarithms_unless_from_zero(from_zero: bool, highest: str) -> None:
    figure = Figure("", "", "", {"line": [(0, 1), (1, 80)]}, from_zero=from_zero)
    picture = ElementTree.fromstring(figure.svg())
    texts = [e.text for e in picture.iter(f"{SVG}text") if e.get("class") == "end"]
    assert texts[-1] == highest


@pytest.mark.parametrize(
    ("xs", "moments", "labels"),
    [
        ([0.0003 + step / 40 for step in range(280)], [], "0 2 4 6 8"),
        ([0.001, 0.002, 0.003, 7], [1], "0 2 4 6 8"),  # a long outage
        ([0, 1, 2], [7], "0 2 4 6 8"),  # a moment after the last point
        ([1, 4, 16, 64, 256], [], "1 10 100"),
    ],
)
def test_time_is_linear_and_a_geometric_series_is_not(
    xs: list[float], moments: list[float], labels: str
) -> None:
    figure = Figure("", "", "", {"line": [(x, 1) for x in xs]}, moments=moments)
    texts = ElementTree.fromstring(figure.svg()).iter(f"{SVG}text")
    assert [text.text for text in texts if text.get("class") == "middle"] == labels.split()


@pytest.mark.parametrize("missing", [None, float("nan"), float("inf")])
def test_a_missing_value_leaves_a_gap(missing: float | None) -> None:
    lines = {"some": [*enumerate([missing, 1, 2, missing, 1, missing])], "none": [(0, missing)]}
    picture = ElementTree.fromstring(Figure("", "", "", lines).svg())
    some, none, *_ = (path.get("d", "") for path in picture.findall(".//*[@class='line']"))
    assert (some.count("M"), some.count("L"), none) == (2, 1, "")
    assert len(picture.findall(".//*[@class='fill']")) == 1  # the point without neighbors
    assert "no values" in Figure("", "", "", {"none": lines["none"]}).svg()


def texts(figure: Figure, kind: str) -> list[str | None]:
    found = ElementTree.fromstring(figure.svg()).iter(f"{SVG}text")
    return [text.text for text in found if text.get("class") == kind]


def test_names_on_the_x_axis_are_all_shown() -> None:
    regions = [f"<asia>-southeast-{number}" for number in range(7)]
    lines = {"raft": [(name, 20) for name in regions], "chain": pd.Series({regions[2]: 30})}
    figure = Figure("Latency", "leader", "ms", lines)
    assert texts(figure, "middle") == regions
    assert "chain: from 30 ms at &lt;asia&gt;-southeast-2" in figure.svg()


@pytest.mark.parametrize(
    ("title", "highest", "shown", "tick"),
    [
        ("failover, ms", 1800, "failover, s", "2"),
        ("ms without service", 1800, "seconds without service", "2"),
        ("failover, ms", 800, "failover, ms", "800"),
        ("items per ms", 1800, "items per ms", "2k"),
    ],
)
def test_long_times_are_in_seconds(title: str, highest: float, shown: str, tick: str) -> None:
    figure = Figure("", title, title, {"line": [(0, 0), (highest, highest)]})
    assert texts(figure, "title") == texts(figure, "title end") == [shown]
    assert texts(figure, "end")[-1] == texts(figure, "middle")[-1] == tick


def test_bars_stand_side_by_side_and_begin_at_zero() -> None:
    table = pd.DataFrame({"Raft": [10, 400, 200], "mine": [100, None, 50]}, index=["a", "b", 3])
    picture = ElementTree.fromstring(Figure("", "region", "ms", table, bars=True).svg())
    bars = [it.attrib for it in picture.iter(f"{SVG}rect") if it.get("class") == "fill bar"][:-2]
    bars.sort(key=lambda bar: float(bar["x"]))
    assert [float(bar["height"]) for bar in bars] == [5, 50, 200, 100, 25]
    assert len({float(bar["y"]) + float(bar["height"]) for bar in bars}) == 1
    assert {"a", "b", "3", "Raft", "mine"} <= {it.text for it in picture.iter(f"{SVG}text")}
    with pytest.raises(BadArgument, match="moments"):
        Figure("", "", "", table, bars=True, moments=[1])


def test_an_axis_from_milliseconds_to_seconds_has_readable_ticks() -> None:
    svg = Figure("", "rate", "latency, ms", {"Raft": [(1, 1), (2, 1800)]}).svg()
    texts = {it.text for it in ElementTree.fromstring(svg).iter(f"{SVG}text")}
    assert {"latency", "1 ms", "100 ms", "1 s"} <= texts and "0.001" not in texts


def test_titles_and_names_with_line_breaks_or_control_characters_are_valid_svg() -> None:
    figure = Figure("title", "two\nlines", "a\0b", {"line": [("5\N{NO-BREAK SPACE}ms", 1)]})
    assert {"two lines", r"a\x00b", "5 ms"} <= {*ElementTree.fromstring(figure.svg()).itertext()}
