"""What the cases of a run have in common, which a report states only here."""

import json
from collections.abc import Iterator

from msgspec.structs import replace

from raycons.lab.bench.suite.records import Case
from raycons.lab.report.analysis.labeling import matrices
from raycons.lab.report.analysis.violations import protocol_name
from raycons.lab.report.content.conditions import client_members, round_settings
from raycons.lab.report.elements.formatting import (
    ROLES,
    format_parameters,
    roles_text,
    shared_parameters,
    stored_case,
    title_text,
)
from raycons.lab.report.elements.parts import Section, Table
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_number, listed


def setup(reading: LoadedSuite) -> list[Section]:
    """The section for a labeled run; empty if its cases share nothing."""
    words = [
        shared_text(reading),
        *(round_settings(reading.results) if reading.is_grid else ()),
        *_clients(reading),
        *_exceptions(reading),
    ]
    section = Section("setup", "Setup", [*filter(None, words)], tables=[*_round_trips(reading)])
    return [section] if section.words or section.tables else []


def shared_text(reading: LoadedSuite) -> str:
    """The parameters that captions leave out, in sentences."""
    cases = [result.case for result in reading.results]
    shared = dict(shared_parameters(cases[0]))
    if isinstance(shared.get("rtt_ms"), str):
        del shared["rtt_ms"]  # it has a table
    groups = {"All cases": [str(shared.pop("protocol", ""))]}
    roles = ROLES if roles_text(cases[0].parameters) else ()
    for name, value in ({it: shared[it] for it in roles if it in shared} | shared).items():
        having = [case for case in cases if name not in case.inapplicable]
        protocols = listed(dict.fromkeys(map(protocol_name, having)))
        who = "All cases" if len(having) == len(cases) else f"Only {protocols}"
        groups.setdefault(who, []).append(format_parameters({name: value}))
    texts = {who: ", ".join(filter(None, parts)) for who, parts in groups.items()}
    return " ".join(f"{who}: {text}." for who, text in texts.items() if text)


def _clients(reading: LoadedSuite) -> Iterator[str]:
    """Where the clients were, unless they were next to a leader."""
    cases = (result.case for result in reading.results if result.case.locations)
    yield from dict.fromkeys(map(_locations, cases))
    used: dict[str, dict[str, None]] = {}
    for result in reading.results:
        for member in client_members(result):
            used.setdefault(protocol_name(result.case), {})[member] = None
    for protocol, members in used.items():
        varies = ", depending on the round" * (len(members) > 1)
        has_locations = any(result.case.locations for result in reading.results)
        who = "the client that timed its failover" if has_locations else "its clients"
        yield f"{protocol} has no leader, and {who} used {listed(members, 'or')}{varies}."


def _locations(case: Case) -> str:
    if case.weights:
        counts = listed(f"{count} at {place}" for place, count in case.clients_by_location.items())
        return f"The clients were {counts}."
    places = case.locations
    return f"The clients were {'spread evenly over' if places[1:] else 'at'} {listed(places)}."


def _exceptions(reading: LoadedSuite) -> Iterator[str]:
    """The axes that some protocols lack, unless `shared_text` names them."""
    lacking: dict[str, dict[str, None]] = {}
    for case in (result.case for result in reading.results):
        for name in case.inapplicable:
            if name not in shared_parameters(case):
                lacking.setdefault(name, {})[protocol_name(case)] = None
    for name, protocols in lacking.items():
        yield f'The axis "{title_text(name)}" does not apply to {listed(protocols, "or")}.'


def _round_trips(reading: LoadedSuite) -> Iterator[Table]:
    found = matrices([replace(it, case=stored_case(it.case)) for it in reading.results])
    is_shared = "rtt_ms" in shared_parameters(reading.results[0].case)
    for (text, labels), name in found.items():
        matrix = json.loads(text)
        members = labels or [f"member {number}" for number in range(1, len(matrix) + 1)]
        rows = [
            [member, *("" if a == b else format_number(ms) for b, ms in enumerate(row))]
            for a, (member, row) in enumerate(zip(members, matrix, strict=True))
        ]
        caption = "Added round-trip times in ms" + ("" if is_shared else f", {name}")
        yield Table(
            caption, ["from", *(f"to {member}" for member in members)], rows, is_matrix=True
        )
