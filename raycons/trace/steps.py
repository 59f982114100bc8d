"""Converts a run that consists of numbered steps to HTML, for notebooks and files.

The page contains the run as text and images. If scripts may run, `steps.js` collapses those, and
adds a player.
"""

from collections.abc import Mapping
from html import escape
from typing import NamedTuple

import msgspec

from raycons.charts.markup import preformatted
from raycons.trace.assets import STEPS_SCRIPT, STEPS_STYLE
from raycons.trace.page import player_attributes


class FieldChange(NamedTuple):
    """An edit of a value's text, between a prefix and a suffix that stay the same."""

    member: str
    field: str
    prefix: str
    removed: str
    added: str
    suffix: str


class Frame(msgspec.Struct):
    """One step, and what it changed. Step 0 is the start."""

    title: str
    member: str  # or "" if the step is not that of a single member
    at_s: float
    down: list[str]
    changes: list[FieldChange]
    crashes: bool = False
    outcomes: list[str] = []  # decisions and replies
    notes: list[str] = []


class Flight(msgspec.Struct):
    """A message, with the steps that send and receive it."""

    sender: str
    to: str
    text: str
    sent: int
    arrivals: list[int] = []
    lost: bool = False  # otherwise, one without arrivals is still in flight


class Mark(msgspec.Struct):
    """An event that is part of a violation."""

    step: int
    member: str
    text: str


class Scene(msgspec.Struct):
    """The data for `steps.js`."""

    members: list[str]
    fields: list[str]  # the rows of the table
    frames: list[Frame]
    messages: list[Flight]
    marks: list[Mark]
    seconds: float  # to play it at normal speed


def html(scene: Scene, headline: str, sections: Mapping[str, str]) -> str:
    """The run as a part of a page. `sections` has the HTML of its static form, by title."""
    marks = "".join(f"<li>Step {mark.step}: {escape(mark.text)}</li>" for mark in scene.marks)
    static = "".join(
        f"<details open><summary>{title}</summary>{body}</details>"
        for title, body in sections.items()
    )
    return (
        # The other classes keep a notebook from reading the dollar signs in values as formulas.
        f'<div class="raycons-steps tex2jax_ignore mathjax_ignore" {player_attributes(scene)}>'
        f'<style>{STEPS_STYLE}</style>{preformatted(headline)}<ul class="marks">{marks}</ul>'
        f'<div class="static">{static}</div><script>{STEPS_SCRIPT}</script></div>'
    )
