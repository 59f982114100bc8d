"""The protocols that broke a safety property. One such case marks all results of its protocol."""

import re
from collections.abc import Mapping, Sequence

from raycons.lab.bench.suite.records import Case, Result, Violation

SEPARATE_ROLES = " with separate roles"
MARK = re.compile(r"\((not linearizable|fails an assertion|violates [\w ]+)\)")  # in a name


def violations(results: Sequence[Result]) -> dict[str, Violation]:
    """The first violation of each protocol that has one, by its name."""
    found: dict[str, Violation] = {}
    for result in results:
        if result.violation is not None:
            found.setdefault(protocol_name(result.case), result.violation)
    return found


def new_violations(before: Sequence[Result], after: Sequence[Result]) -> list[Result]:
    """The later cases that broke a property which their protocol had not broken before."""
    known = [(it.case, it.violation.invariant) for it in before if it.violation]
    return [
        result
        for result in after
        if result.violation
        and not any(
            invariant == result.violation.invariant and _is_same_protocol(case, result.case)
            for case, invariant in known
        )
    ]


def _is_same_protocol(one: Case, other: Case) -> bool:
    """A setting can decide whether a protocol is safe, so each value is a protocol of its own."""
    settings = {*one.setting_names} & {*other.setting_names}
    return protocol_name(one) == protocol_name(other) and all(
        one.parameters[name] == other.parameters[name] for name in settings
    )


def protocol_name(case: Case) -> str:
    """The name of a case's protocol, without its roles or a mark."""
    return MARK.sub("", case.subject.removesuffix(SEPARATE_ROLES)).removeprefix("raycons, ").strip()


def mark(case: Case, broken: Mapping[str, Violation]) -> str:
    """A suffix such as " (not linearizable)"; "" if the protocol of this case is not `broken`."""
    violation = broken.get(protocol_name(case))
    return "" if violation is None else f" ({violation.label})"


def marked_subject(case: Case, broken: Mapping[str, Violation]) -> str:
    """The subject of a stored case, with its mark."""
    protocol, roles, _ = case.subject.partition(SEPARATE_ROLES)
    return protocol + mark(case, broken) + roles


def violation_notes(results: Sequence[Result]) -> list[str]:
    """The explanation for each broken protocol. The lines after the first can be a diagram."""
    return [
        f"{protocol} ({violation.label}): {violation.explanation}"
        for protocol, violation in violations(results).items()
    ]
